/** Tests how the store is serialized into snapshot blocks, including while it is being modified. */

import { describe, expect, test } from "bun:test";
import { concat, encodeUtf8 } from "../../../src/base/bytes.ts";
import { idLimits, logIndex, millis } from "../../../src/base/ids.ts";
import type { SectionBlock } from "../../../src/machine/state-machine.ts";
import type { StoreLimits } from "../../../src/operations/command.ts";
import { putOperation, type StoreCommand, storeLimits } from "../../../src/operations/command.ts";
import { replySchema } from "../../../src/operations/encoding.ts";
import { StoreDeserializer, StoreSerializer } from "../../../src/store/snapshot-sections.ts";
import { applyCommand, createStore, type Store } from "../../../src/store/store.ts";
import { fc } from "../../support/harness/properties.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { anyOperation } from "../store/arbitrary.ts";
import { readVersions } from "../store/scan.ts";

const anyCommand: fc.Arbitrary<StoreCommand> = fc.oneof(
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("register" as const), nonce: fc.nat() }) },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("expire" as const),
      leases: fc
        .uniqueArray(fc.integer({ min: 1, max: 60 }), { maxLength: 20 })
        .map((ids) => ids.sort((a, b) => a - b)),
    }),
  },
  {
    weight: 8,
    arbitrary: fc.record({
      kind: fc.constant("request" as const),
      // Session 4 does not exist. Some requests are duplicates, but most are executed.
      session: fc.integer({ min: 1, max: 4 }),
      sequence: fc.integer({ min: 1, max: 60 }),
      acknowledged: fc.integer({ min: 1, max: 4 }),
      operation: anyOperation,
    }),
  },
);
const anyLog = fc.array(anyCommand, { maxLength: 60, size: "max" });
/** Some of these limits are so low that sessions, replies and versions are evicted constantly. */
const anyLimits: fc.Arbitrary<StoreLimits> = fc.record({
  sessionsMax: fc.constantFrom(3, 5, storeLimits.sessionsMax),
  sessionWindow: fc.constant(storeLimits.sessionWindow),
  sessionIdleMs: fc.constantFrom(80, 300, storeLimits.sessionIdleMs),
  sessionReplyBytesMax: fc.constantFrom(300, storeLimits.sessionReplyBytesMax),
  replyBytesMax: fc.constantFrom(800, storeLimits.replyBytesMax),
  historyChangesMax: fc.constantFrom(0, 10, storeLimits.historyChangesMax),
  historyBytesMax: fc.constantFrom(500, storeLimits.historyBytesMax),
});

const blockSize = fc.integer({ min: 1, max: 60 });

/** Creates sessions 1 to 3 and returns a function that applies one command. */
function createApplier(store: Store): (command: StoreCommand) => void {
  let index = 0;
  const apply = (command: StoreCommand): void => {
    index += 1;
    applyCommand(store, { index: logIndex(index), time: millis(10 * index) }, command);
  };
  for (let nonce = 1; nonce <= 3; nonce++) apply({ kind: "register", nonce });
  return apply;
}

/** Returns all remaining non-empty blocks, which are the blocks that would be written to disk. */
function allBlocks(reader: StoreSerializer): SectionBlock[] {
  const blocks: SectionBlock[] = [];
  for (let block = reader.next(); block !== null; block = reader.next()) addBlock(blocks, block);
  return blocks;
}

function addBlock(blocks: SectionBlock[], block: SectionBlock | null): void {
  // The block is copied because the serializer reuses its buffer.
  if (block !== null && block.bytes.length > 0)
    blocks.push({ ...block, bytes: block.bytes.slice() });
}

function deserialize(blocks: readonly SectionBlock[]): Store {
  const builder = new StoreDeserializer(createStore());
  for (const block of blocks) expect(builder.add(block)).toBe("added");
  expect(builder.finish()).toBe(builder.store);
  return builder.store;
}

/**
 * Returns the complete replicated state as a string. Order is preserved wherever it is part of the
 * state.
 */
function describeStore(store: Store): string {
  const scan = store.keys.beginScan();
  const versions = readVersions(store.keys, scan).map((version) => ({
    ...version,
    value: version.value === null ? null : version.value.toHex(),
  }));
  store.keys.endScan();
  const sessions = [...store.sessions.byId.values()].map((session) => ({
    ...session,
    replies: session.replies
      .entries()
      .map(([sequence, reply]) => [sequence, replySchema.encode(reply).toHex()]),
  }));
  const leases = [...store.leases.byId.values()].map((lease) => ({
    ...lease,
    keys: [...lease.keys].sort(),
  }));
  const first = store.leases.expiryHeap.firstDeadline;
  const { replyBytes } = store.sessions;
  return JSON.stringify([store.keys.size, versions, sessions, replyBytes, leases, first]);
}

test("a snapshot contains the store as it was when serialization started [slow]", async () => {
  await fc.assert(
    fc.property(anyLog, anyLog, anyLimits, blockSize, (before, after, limits, blockBytes) => {
      const store = createStore(limits);
      const apply = createApplier(store);
      before.forEach(apply);
      const expected = describeStore(store);
      const reader = new StoreSerializer(store, blockBytes);
      const blocks: SectionBlock[] = [];
      for (const command of after) {
        addBlock(blocks, reader.next());
        apply(command);
      }
      blocks.push(...allBlocks(reader));
      expect(describeStore(deserialize(blocks))).toBe(expected);
    }),
    { numRuns: sweep({ sample: 250, whole: 1000 }) },
  );
});

test("equal stores produce equal blocks, even if the store changes during serialization", async () => {
  await fc.assert(
    fc.property(anyLog, anyLog, anyLimits, (before, after, limits) => {
      const store = createStore(limits);
      const apply = createApplier(store);
      before.forEach(apply);
      const unchanged = allBlocks(new StoreSerializer(store, 20));
      const reader = new StoreSerializer(store, 20);
      after.forEach(apply);
      expect(allBlocks(reader)).toEqual(unchanged);
    }),
    { numRuns: sweep({ sample: 80, whole: 300 }) },
  );
});

test("a deserialized store gives the same replies to later commands as the original", async () => {
  await fc.assert(
    fc.property(anyLog, anyLog, (before, after) => {
      const store = createStore();
      createApplier(store);
      let index = 3;
      const step = (on: Store, command: StoreCommand): string => {
        const reply = applyCommand(
          on,
          { index: logIndex(index), time: millis(10 * index) },
          command,
        );
        return replySchema.encode(reply).toHex();
      };
      for (const command of before) {
        index += 1;
        step(store, command);
      }
      const other = deserialize(allBlocks(new StoreSerializer(store)));
      for (const command of after) {
        index += 1;
        expect(step(other, command)).toBe(step(store, command));
      }
      expect(describeStore(other)).toBe(describeStore(store));
    }),
    { numRuns: sweep({ sample: 80, whole: 300 }) },
  );
});

test("a snapshot is correct while thousands of keys are added, changed and deleted", () => {
  const store = createStore();
  const apply = createApplier(store);
  let sequence = 0;
  const operate = (operation: Extract<StoreCommand, { kind: "request" }>["operation"]): void => {
    sequence += 1;
    apply({ kind: "request", session: 1, sequence, acknowledged: sequence, operation });
  };
  const put = (key: string, text: string): void => operate(putOperation(key, encodeUtf8(text)));
  for (let at = 0; at < 5000; at++) put(`k${(at * 7919) % 5000}`, `${at}`);
  const expected = describeStore(store);
  const unchanged = allBlocks(new StoreSerializer(store, 500));
  const reader = new StoreSerializer(store, 500);
  const blocks: SectionBlock[] = [];
  for (let at = 0; at < 5000; at++) {
    const key = `k${(at * 6007) % 5000}`;
    if (at % 3 === 0) operate({ kind: "delete", key });
    else put(at % 3 === 1 ? key : `new${at}`, "changed");
    if (at % 10 === 0) addBlock(blocks, reader.next());
  }
  blocks.push(...allBlocks(reader));
  expect(describeStore(deserialize(blocks))).toBe(expected);
  expect(blocks).toEqual(unchanged);
});

test("a block can begin with many small keys and end with a large one", () => {
  // Each call visits only a limited number of keys that have not changed recently.
  const store = createStore({ historyChangesMax: 1 });
  const apply = createApplier(store);
  for (let sequence = 1; sequence <= 4000; sequence++) {
    const bytes = sequence % 700 === 0 ? 100_000 : 1;
    const operation = putOperation(`k${10_000 + sequence}`, new Uint8Array(bytes).fill(sequence));
    apply({ kind: "request", session: 1, sequence, acknowledged: sequence, operation });
  }
  const blocks = allBlocks(new StoreSerializer(store));
  expect(describeStore(deserialize(blocks))).toBe(describeStore(store));
});

test("each call to the serializer visits a limited number of keys, even if all of them have changed recently", () => {
  const store = createStore();
  const apply = createApplier(store);
  for (let sequence = 1; sequence <= 11_500; sequence++) {
    const operation = putOperation(`k${sequence}`, encodeUtf8("v"));
    apply({ kind: "request", session: 1, sequence, acknowledged: sequence, operation });
  }
  const reader = new StoreSerializer(store);
  let pauses = 0;
  for (let block = reader.next(); block !== null; block = reader.next()) {
    if (block.bytes.length === 0) pauses += 1;
  }
  expect(pauses).toBe(11);
});

test("a snapshot is valid after clients have reached the highest sequence numbers and their replies were deleted", () => {
  const store = createStore({ ...storeLimits, replyBytesMax: 100 });
  const apply = createApplier(store);
  for (const [session, sequence] of [
    [1, idLimits.uint48Max],
    [2, idLimits.uint48Max - 1],
    [3, 1],
  ] as const) {
    const request = { kind: "request", session, sequence, acknowledged: sequence } as const;
    apply({ ...request, operation: { kind: "noop" } });
  }
  expect(store.sessions.byId.get(2)?.acknowledged).toBe(idLimits.uint48Max);
  expect(describeStore(deserialize(allBlocks(new StoreSerializer(store))))).toBe(
    describeStore(store),
  );
});

describe("a snapshot contains a lease as it was when serialization started, even if afterwards", () => {
  const value = encodeUtf8("x");
  const always = { kind: "always" } as const;
  type Operation = Extract<StoreCommand, { kind: "request" }>["operation"];
  const attach = (key: string, lease: number): Operation => ({
    ...{ kind: "put", key, value, condition: always, expiry: { kind: "lease", lease } },
  });
  // Lease 4 has the key "a", and lease 5 has no keys.
  const changes: readonly (readonly [string, Operation])[] = [
    ["a new key is attached to it", attach("new", 4)],
    ["a key that had no lease is attached to it", attach("free", 4)],
    ["its key is attached to another lease", attach("a", 5)],
    ["its key is written without a lease", putOperation("a", value)],
    ["its key is deleted", { kind: "delete", key: "a" }],
    ["it is renewed", { kind: "lease-keep-alive", lease: 4 }],
    ["it is revoked", { kind: "lease-revoke", lease: 4 }],
  ];
  for (const [what, change] of changes) {
    test(what, () => {
      const store = createStore();
      const apply = createApplier(store);
      let sequence = 0;
      const operate = (operation: Operation): void => {
        sequence += 1;
        apply({ kind: "request", session: 1, sequence, acknowledged: 1, operation });
      };
      for (const ttlMs of [1000, 2000]) operate({ kind: "lease-grant", ttlMs, lease: 0 });
      operate(attach("a", 4));
      operate(putOperation("free", value));
      const before = describeStore(store);
      const serializer = new StoreSerializer(store);
      operate(change);
      const blocks = allBlocks(serializer);
      expect(describeStore(store)).not.toBe(before);
      expect(describeStore(deserialize(blocks))).toBe(before);
    });
  }
});

/** Returns the snapshot blocks of a store with two keys, each with its own lease. */
function leasedStore(): SectionBlock[] {
  const store = createStore();
  const apply = createApplier(store);
  const common = {
    kind: "put",
    value: encodeUtf8("x"),
    condition: { kind: "always" },
    expiry: { kind: "ttl", ttlMs: 500 },
  } as const;
  for (const [at, key] of ["a", "b"].entries()) {
    const operation = { ...common, key };
    apply({ kind: "request", session: 1, sequence: 1 + at, acknowledged: 1, operation });
  }
  return allBlocks(new StoreSerializer(store));
}

/**
 * Loads the blocks and returns the result of adding the last one, or "unfinished" if it was added
 * but the store is incomplete.
 */
function addBlocks(blocks: readonly SectionBlock[]): string {
  const builder = new StoreDeserializer(createStore());
  const results = blocks.map((block) => builder.add(block));
  return results.at(-1) === "added" && !builder.finish() ? "unfinished" : (results.at(-1) ?? "");
}

test("malformed blocks are rejected", () => {
  const [head, leases, keys, sessions] = leasedStore() as [
    SectionBlock,
    SectionBlock,
    SectionBlock,
    SectionBlock,
  ];
  const all = [head, leases, keys, sessions];
  expect(addBlocks(all)).toBe("added");
  for (const [at, block] of all.entries()) {
    const before = all.slice(0, at);
    expect(addBlocks([...before, block, block])).toBe("malformed");
    expect(addBlocks([...before, { ...block, bytes: block.bytes.subarray(0, -1) }])).toBe(
      "malformed",
    );
    expect(addBlocks([...all.slice(0, at + 1), head])).toBe("malformed");
  }
  expect(addBlocks([{ ...head, bytes: head.bytes.slice().fill(0xff, 12, 18) }])).toBe("malformed");
  expect(addBlocks([{ kind: 99, bytes: keys.bytes }])).toBe("unknown-section");
  expect(addBlocks([head, keys])).toBe("added");
  // A key whose lease is missing would never be deleted.
  const oneLease = { ...leases, bytes: leases.bytes.subarray(0, 19) };
  expect(addBlocks([head, oneLease, keys])).toBe("unfinished");
});

test("malformed leases are rejected", () => {
  const [head, leases] = leasedStore() as [SectionBlock, SectionBlock];
  const [first, second] = [leases.bytes.subarray(0, 19), leases.bytes.subarray(19)];
  const added = (...parts: readonly Uint8Array[]): string =>
    addBlocks([head, { ...leases, bytes: concat(parts) }]);
  const changed = (at: number, byte: number): Uint8Array => {
    const copy = first.slice();
    copy[at] = byte;
    return copy;
  };
  expect(added(first, second)).toBe("added");
  expect(added(first, first)).toBe("malformed");
  expect(added(changed(6, 2))).toBe("malformed");
  expect(added(changed(7, 1))).toBe("malformed");
  expect(added(changed(18, 1))).toBe("malformed");
});
