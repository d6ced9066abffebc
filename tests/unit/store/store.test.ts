import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, revision, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  firstLevelLimits,
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
  type Reply,
  type StoreCommand,
  type TxnOperation,
} from "../../../src/operations/command.ts";
import { isReadOperation } from "../../../src/operations/declarations.ts";
import { putValue } from "../../../src/store/keys/keyspace.ts";
import { OrderedKeys } from "../../../src/store/keys/ordered-keys.ts";
import { applyCommand, createStore, readStore, type Store } from "../../../src/store/store.ts";
import { fc } from "../../support/harness/properties.ts";
import { sampled, sweep } from "../../support/harness/sweep.ts";
import { storeDifference } from "../../support/simulator/checkers/store-checker.ts";
import { StoreModel } from "../../support/simulator/checkers/store-model.ts";
import { anyOperation } from "./arbitrary.ts";

/** Limits that are low enough for a short run to reach all of them. */
const tight = { ...firstLevelLimits, sessionsMax: 3, sessionWindow: 3, sessionIdleMs: 50 };

const anyCommand: fc.Arbitrary<StoreCommand> = fc.oneof(
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("register" as const), nonce: fc.nat() }) },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("expire" as const),
      leases: fc
        .uniqueArray(fc.integer({ min: 1, max: 60 }), { maxLength: 30, size: "max" })
        .map((ids) => ids.sort((a, b) => a - b)),
    }),
  },
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant("request" as const),
      // Small session IDs give a mix of sessions that exist, have expired or never existed.
      session: fc.integer({ min: 1, max: 12 }),
      sequence: fc.integer({ min: 1, max: 8 }),
      acknowledged: fc.integer({ min: 1, max: 6 }),
      operation: anyOperation,
    }),
  },
);
// The size is set explicitly, because by default fast-check generates logs of about five entries,
// which are too short to reach any limit.
const anyLog = fc.array(fc.tuple(anyCommand, fc.oneof(fc.nat(3), fc.nat(60))), {
  maxLength: 60,
  size: "max",
});

test("the store has the same replies and contents as the simulator's reference model", async () => {
  await fc.assert(
    fc.property(anyLog, anyOperation, (log, read) => {
      const store = createStore(tight);
      const model = new StoreModel({ ...firstLevelLimits, ...tight });
      let time = 0;
      log.forEach(([command, pause], at) => {
        time += pause;
        const stamp = { index: logIndex(at + 1), time: millis(time), term: term(1) };
        model.apply(stamp, command);
        expect(applyCommand(store, stamp, command)).toEqual(model.outcomeAt(at + 1)!.execute);
        if (isReadOperation(read))
          expect(readStore(store, read)).toEqual(model.read(read, at + 1, store.time));
      });
      expect(storeDifference(store, model)).toBeNull();
      expect(keysInOrder(store).length).toBe(store.keys.size);
    }),
    { numRuns: sweep({ sample: 380, whole: 1500 }) },
  );
});

test("transactions that move keys between leases produce the same replies and leases as in the model", async () => {
  const key = fc.constantFrom("a", "b", "c");
  const step: fc.Arbitrary<TxnOperation> = fc.oneof(
    key.map((key) => ({ kind: "delete", key }) as const),
    fc.record({
      ...{ kind: fc.constant("put" as const), key, value: fc.constant(new Uint8Array(1)) },
      condition: fc.constant({ kind: "always" } as const),
      expiry: fc.option(fc.record({ kind: fc.constant("lease" as const), lease: fc.nat(3) })),
    }),
  );
  const transaction = fc.array(step, { minLength: 1, maxLength: 5 }).map(
    (success): Operation => ({
      ...{ kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] },
    }),
  );
  const withOwnLease = (key: string): Operation =>
    putOperation(key, new Uint8Array(1), { expiry: { kind: "ttl", ttlMs: 100_000 } });
  const leases: Operation = { kind: "leases", after: 0, limit: 10 };
  await fc.assert(
    fc.property(fc.array(transaction, { minLength: 1, maxLength: 4 }), (transactions) => {
      const store = createStore();
      const model = new StoreModel();
      // Leases 2 and 3 belong to TTLs, so each ends when its last key is removed.
      const operations = [withOwnLease("a"), withOwnLease("b"), ...transactions, leases];
      const requests = operations.map((operation, at): StoreCommand => {
        return { ...{ kind: "request", session: 1, sequence: at + 1, acknowledged: 1 }, operation };
      });
      for (const [at, command] of [
        { kind: "register", nonce: 1 } as const,
        ...requests,
      ].entries()) {
        const stamp = { index: logIndex(at + 1), time: millis(at), term: term(1) };
        model.apply(stamp, command);
        expect(applyCommand(store, stamp, command)).toEqual(model.outcomeAt(at + 1)!.execute);
      }
      expect(storeDifference(store, model)).toBeNull();
    }),
    { numRuns: sweep({ sample: 130, whole: 500 }) },
  );
});

test("the model returns the state at any earlier index", () => {
  const model = new StoreModel();
  const put = (sequence: number, text: string): StoreCommand => ({
    ...{ kind: "request", session: 1, sequence, acknowledged: 1 },
    operation: putOperation("k", encodeUtf8(text)),
  });
  const commands = [{ kind: "register", nonce: 1 } as const, put(1, "one"), put(2, "two")];
  for (const [at, command] of commands.entries())
    model.apply({ index: logIndex(at + 1), time: millis(at), term: term(1) }, command);
  const read = (index: number) => model.read(getOperation("k"), index);
  expect(read(1)).toEqual({ kind: "absent" });
  expect(read(2)).toMatchObject({ revision: revision(2), value: encodeUtf8("one") });
  expect(read(3)).toMatchObject({ revision: revision(3), value: encodeUtf8("two") });
});

test("a read through the log returns the same reply as a direct read", async () => {
  await fc.assert(
    fc.property(fc.array(anyOperation, { maxLength: 40, size: "max" }), (operations) => {
      const client = clientOf(createStore());
      for (const operation of operations) {
        const reply = client(operation);
        if (!isReadOperation(operation)) continue;
        expect(reply).toEqual(readStore(client.store, operation));
      }
    }),
    { numRuns: sweep({ sample: 50, whole: 200 }) },
  );
});

test("the pages of a list together contain all keys, for any page size", async () => {
  const key = fc.string({ unit: fc.constantFrom("a", "b", "\xff"), minLength: 1, maxLength: 4 });
  await fc.assert(
    fc.property(fc.uniqueArray(key), key, fc.integer({ min: 1, max: 5 }), (keys, prefix, limit) => {
      const client = clientOf(createStore());
      for (const one of keys) client(put(one, "v"));
      const listed: string[] = [];
      for (let after = ""; ;) {
        const page = client({ ...listAllKeys, prefix, after, limit });
        if (page.kind !== "listed") throw new Error(page.kind);
        expect(page.items.length).toBeLessThanOrEqual(limit);
        listed.push(...page.items.map((item) => item.key));
        if (page.continueAfter === null) break;
        after = page.continueAfter;
      }
      expect(listed).toEqual(keys.filter((one) => one.startsWith(prefix)).sort());
    }),
    { numRuns: sweep({ sample: 80, whole: 300 }) },
  );
});

test("a page stays within the byte limit, but always has at least one key", () => {
  const client = clientOf(createStore());
  const large = new Uint8Array(firstLevelLimits.valueBytesMax);
  client(put("a", "small"));
  client(putOperation("b", large));
  client(put("c", "small"));
  const page = (after: string): string => {
    const reply = client({ ...listAllKeys, after, limit: 10, includeValues: true });
    if (reply.kind !== "listed") throw new Error(reply.kind);
    return `${reply.items.map((item) => item.key).join("")} ${reply.continueAfter === null ? "end" : "more"}`;
  };
  expect([page(""), page("a"), page("b")]).toEqual(["a more", "b more", "c end"]);
});

test("a page never exceeds the key limit", () => {
  const client = clientOf(createStore());
  for (let at = 0; at <= firstLevelLimits.listKeysMax; at++) client(put(`k${at}`, ""));
  const reply = client(listAllKeys);
  if (reply.kind !== "listed") throw new Error(reply.kind);
  expect(reply.items.length).toBe(firstLevelLimits.listKeysMax);
  expect(reply.continueAfter).toBe(reply.items.at(-1)?.key ?? null);
});

test.each<[string, (number: number) => string]>(
  sampled(
    [
      ["short keys", String],
      [
        "keys of all lengths",
        (number) => `${number}`.padEnd(number % (firstLevelLimits.keyBytesMax + 1), "\xff\0"),
      ],
    ],
    2,
  ),
)("%s remain sorted while many are added and removed", (_, keyOf) => {
  const random = seededRandom(7);
  const order = new OrderedKeys();
  const present = new Set<string>();
  for (let step = 0; step < 30_000; step++) {
    // The set first grows, which splits blocks, and then shrinks until it is empty.
    const key = keyOf(random.below(9_000));
    const grows = random.below(10) < (step < 18_000 ? 8 : 1);
    if (grows && !present.has(key)) {
      order.add(key);
      present.add(key);
    } else if (!grows && present.has(key)) {
      order.remove(key);
      present.delete(key);
    }
    if (step % 3_000 !== 0) continue;
    expect([...order.keysFrom("5")]).toEqual([...present].filter((one) => one >= "5").sort());
  }
  for (const key of present) order.remove(key);
  expect(order.isEmpty).toBe(true);
});

test("a range is deleted completely, or not at all if it has too many keys or bytes [slow]", () => {
  const { rangeKeysMax, deletedKeyBytesMax, keyBytesMax } = firstLevelLimits;
  const deleted = (count: number, keyBytes: number) => {
    const store = createStore();
    const stamp = (index: number) => ({ index: logIndex(index), time: millis(0) });
    applyCommand(store, stamp(1), { kind: "register", nonce: 1 });
    const keys = Array.from(
      { length: count },
      (_, at) => `p${`${at}`.padStart(keyBytes - 1, "0")}`,
    );
    for (const key of ["o", "q", ...keys])
      putValue(store, key, encodeUtf8("v"), { revision: revision(2), lease: 0 });
    const operation = { kind: "delete-range", prefix: "p", from: "", to: "" } as const;
    const name = { session: 1, sequence: 1, acknowledged: 1 };
    const reply = applyCommand(store, stamp(2), { kind: "request", ...name, operation });
    return { reply, left: store.keys.size };
  };
  const tooLarge = { kind: "range-too-large" } as const;
  expect(deleted(rangeKeysMax, 20)).toEqual({
    reply: { kind: "range-deleted", revision: revision(3), keys: rangeKeysMax },
    left: 2,
  });
  expect(deleted(rangeKeysMax + 1, 20)).toEqual({ reply: tooLarge, left: rangeKeysMax + 3 });
  const largeKeys = deletedKeyBytesMax / keyBytesMax;
  expect(deleted(largeKeys, keyBytesMax).left).toBe(2);
  expect(deleted(largeKeys + 1, keyBytesMax)).toEqual({ reply: tooLarge, left: largeKeys + 3 });
});

test("a list visits only one key beyond its range", () => {
  const client = clientOf(createStore());
  for (let at = 0; at < 10_000; at++) client(put(`key${(at * 7919) % 10_000}`, ""));
  const { keys } = client.store;
  const keysFrom = keys.keysFrom.bind(keys);
  const visited: string[] = [];
  keys.keysFrom = function* (from) {
    for (const key of keysFrom(from)) {
      visited.push(key);
      yield key;
    }
    return undefined;
  };
  const reply = client({ ...listAllKeys, prefix: "key998", limit: 100 });
  expect(reply).toMatchObject({ kind: "listed", continueAfter: null });
  expect(visited).toHaveLength(12);
});

function keysInOrder(store: Store): string[] {
  const keys = [...store.keys.keysFrom("")];
  expect(keys.length).toBe(store.keys.size);
  return keys;
}

type Client = ((operation: Operation) => Reply) & { readonly store: Store };

/** Returns a function that applies operations as consecutive log entries in a single session. */
function clientOf(store: Store): Client {
  let index = 1;
  const time = millis(0);
  applyCommand(store, { index: logIndex(1), time }, { kind: "register", nonce: 0 });
  const send = (operation: Operation): Reply => {
    index++;
    const sequence = index - 1;
    const names = { session: 1, sequence, acknowledged: sequence };
    return applyCommand(
      store,
      { index: logIndex(index), time },
      { kind: "request", ...names, operation },
    );
  };
  return Object.assign(send, { store });
}

function put(key: string, value: string): Operation {
  return putOperation(key, encodeUtf8(value));
}
