/** Tests for how long a server holds the replies about cache entries, and what a check lists. */
import { expect, spyOn, test } from "bun:test";
import * as fc from "fast-check";
import { getOperation, listAllKeys, putOperation } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { ReplacedEntries, replacedLimits } from "../../../src/store/caches/replaced-entries.ts";
import { UnsettledKeys, unsettledKeysMax } from "../../../src/store/caches/unsettled-keys.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

const entry = (name: string, cache = "c") => `~boat-cache/${cache}/:${name}`;
const remove = (key: string) => ({ kind: "delete", key });
const put = (key: string) => putOperation(key, Uint8Array.of(1));

/** A leader at time 100 that has the entries "k" and "other". */
function startLeader({ isLoading = false, level = 10 } = {}) {
  const machine = storeDefinition().create();
  const { windows } = machine;
  let [index, sequence, now] = [0, 0, 0];
  const apply = (command) =>
    machine.apply(encodeCommand(command), { index: ++index, time: 0 }, null);
  const heldMs = (until: number) => Math.max(0, until - now);
  machine.setLevel(level);
  const { session } = apply({ kind: "register", nonce: 1 });
  const server = {
    advance(time: number, leaderTerm: number | null = 1) {
      now = time;
      windows.advance({ now, applied: index, leaderTerm });
    },
    write(operation, { client = "writer", isRetry = false } = {}) {
      apply({
        kind: "request",
        session,
        sequence: isRetry ? sequence : ++sequence,
        acknowledged: 1,
        operation,
      });
      return heldMs(windows.commandHeldUntil(client));
    },
    read: (operation, client = "writer", isStale = false) =>
      heldMs(windows.queryHeldUntil(operation, { client, isStale })),
    /** Returns how long a watch must hold a revision, by default the latest one. */
    watch: (revision = machine.store.keys.revision) => heldMs(windows.revisionHeldUntil(revision)),
    keys: machine.store.keys,
    finishSlices() {
      while (machine.pacing.hasWork) machine.pacing.advance();
    },
    leaseOf: (key) => machine.query(getOperation(key), 0).lease,
    check(client = "reader", since = index) {
      const query = { kind: "cache-check", key: entry("k"), known: 0, since };
      const requester = { client, caller: { role: "client" }, unixMs: 0, time: 0 };
      return windows.grant(query, machine.query(query, 0), requester).window;
    },
  };
  server.write(put(entry("k")));
  server.write(put(entry("other")));
  if (isLoading) return server;
  server.advance(0);
  server.advance(100);
  return server;
}

test("every reply about a changed entry waits for the windows that were open at the change", () => {
  const server = startLeader();
  server.check();
  server.advance(104);
  expect(server.write(remove(entry("k")))).toBe(7);
  server.check();
  expect([
    server.write(remove(entry("k")), { isRetry: true }),
    server.write({ kind: "noop" }, { isRetry: true, client: "reader" }),
    server.write(remove(entry("k"))),
    server.write({
      kind: "txn",
      compare: { kind: "exists", keys: entry("k") },
      success: [],
      failure: [],
    }),
    server.read(getOperation(entry("k"))),
    server.read(listAllKeys, "reader"),
    server.read({ ...listAllKeys, prefix: entry("") }),
    server.write(put(entry("k"))),
  ]).toEqual(Array(8).fill(7));
  expect([
    server.read(getOperation(entry("k")), "reader"),
    server.read(getOperation(entry("other"))),
    server.read({ ...listAllKeys, prefix: "~boat-cache/d" }),
    server.write(put(entry("k", "d"))),
    server.write(put("row")),
  ]).toEqual(Array(5).fill(0));
  server.advance(111);
  expect(server.read(getOperation(entry("k")))).toBe(0);
});

test("a revocation waits only if it deletes an entry", () => {
  const server = startLeader();
  const expiry = { kind: "ttl", ttlMs: 60_000 };
  for (const key of ["row", entry("e")])
    server.write(putOperation(key, Uint8Array.of(1), { expiry }));
  server.check();
  const revoke = (key) => server.write({ kind: "lease-revoke", lease: server.leaseOf(key) });
  expect([revoke(entry("e")), revoke("row")]).toEqual([11, 0]);
});

test("a client's write waits for the other clients' windows, however often it checks itself", () => {
  const server = startLeader();
  server.check("reader");
  server.advance(105);
  server.check("writer");
  server.check("writer");
  expect([server.write(put(entry("k"))), server.read(getOperation(entry("k")), "third")]).toEqual([
    6, 11,
  ]);
});

test("a new leader assumes a window, and knows no earlier change", () => {
  const server = startLeader();
  server.advance(100, 2);
  expect([server.write(put(entry("k"))), server.write(put("row"))]).toEqual([11, 0]);
  expect([server.check("reader", 2).replaced, server.check("reader", 3).replaced]).toEqual([
    null,
    [entry("k")],
  ]);
});

test("a follower or deposed leader grants no window, and assumes one at each change", () => {
  const server = startLeader();
  server.advance(100, null);
  expect([server.check(), server.read(getOperation(entry("k")))]).toEqual([undefined, 0]);
  expect([server.write(put(entry("k"))), server.read(getOperation(entry("k")))]).toEqual([11, 11]);
});

test("a server that has just loaded its store assumes a window", () => {
  const machine = storeDefinition().create();
  const { windows } = machine;
  machine.setLevel(10);
  windows.advance({ now: 5, applied: 9, leaderTerm: null });
  expect(windows.queryHeldUntil(getOperation(entry("k")), { client: "reader" })).toBe(16);
});

const txn = (...success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const putIfExists = (key: string, other: string) => ({
  ...txn(put(key)),
  compare: { kind: "exists", keys: other },
});
const range = (prefix: string) => ({ prefix, from: "", to: "" });

/** A leader at time 104 with a window until 111, which has just changed "row" and the entry "k". */
function afterTransaction(key = "row") {
  const server = startLeader();
  server.check();
  server.advance(104);
  server.write(txn(put(key), remove(entry("k"))));
  return server;
}

test.each([
  ["get", (key) => getOperation(key)],
  ["get at a revision", (key) => getOperation(key, 4)],
  ["list", (key) => ({ ...listAllKeys, prefix: key })],
  ["count", (key) => ({ kind: "count", ...range(key), after: "", revision: 0 })],
  ["history", (key) => ({ kind: "history", key, before: 0, limit: 1 })],
  ["sizes", (key) => ({ kind: "sizes", ...range(key) })],
])("the read `%s` waits only if it names a key that changed together with an entry", (_, read) => {
  const server = afterTransaction();
  expect([server.read(read("row")), server.read(read("row"), "reader", true)]).toEqual([7, 7]);
  expect(server.read(read("unrelated"))).toBe(0);
  server.advance(111);
  expect(server.read(read("row"))).toBe(0);
});

const one = Uint8Array.of(1);

test.each([
  ["conditional put", (key) => putOperation(key, one, { condition: { kind: "absent" } })],
  ["update", (key) => ({ ...put(key), kind: "update" })],
  ["cas", (key) => ({ kind: "cas", key, expected: one, value: one })],
  ["incr", (key) => ({ kind: "incr", key, by: 1 })],
  ["delete", remove],
  ["delete-range", (key) => ({ kind: "delete-range", ...range(key) })],
  ["comparison", (key) => putIfExists("next", key)],
  ["step", (key) => txn(getOperation(key))],
  ["failure step", (key) => ({ ...putIfExists("next", "none"), failure: [getOperation(key)] })],
])(
  "the write `%s` waits only if it reads a key that changed together with an entry",
  (_, write) => {
    const server = afterTransaction();
    expect([server.write(write("unrelated")), server.write(write("row"))]).toEqual([0, 7]);
  },
);

test("a watch waits for the transaction, and for a write that depends on it, but for no other", () => {
  const server = afterTransaction();
  const { revision } = server.keys;
  expect([server.watch(), server.watch(revision - 1)]).toEqual([7, 0]);
  const heldMsOf = (operation) => [server.write(operation), server.watch()];
  expect(heldMsOf(put("row"))).toEqual([0, 0]);
  expect(heldMsOf(txn(put("a"), put(entry("k", "d"))))).toEqual([0, 0]);
  expect(heldMsOf(put(entry("other")))).toEqual([7, 0]);
  server.check();
  server.advance(105);
  expect(heldMsOf(putIfExists("next", "row"))).toEqual([6, 6]);
  expect([server.read(getOperation("next")), server.read(getOperation("a"))]).toEqual([6, 0]);
  server.advance(111);
  expect([server.watch(revision), server.watch()]).toEqual([0, 0]);
});

test("a transaction is held even if an earlier write has already deleted its entry", () => {
  const server = startLeader();
  server.check();
  server.write(remove(entry("k")));
  server.write(txn(put("row"), remove(entry("k"))));
  expect([server.watch(), server.read(getOperation("row"))]).toEqual([11, 11]);
});

test("a transaction that has changed nothing holds no earlier revision", () => {
  const server = startLeader();
  server.check();
  server.write(remove(entry("k")));
  server.write(put("row"));
  server.write(txn(remove(entry("k"))));
  expect([server.watch(), server.read(getOperation("row"))]).toEqual([0, 0]);
});

test("a key that two transactions have changed waits for the later end of their windows", () => {
  const server = afterTransaction();
  server.check();
  server.write(txn(put("row"), remove(entry("other"))));
  server.write(txn(put("row"), remove(entry("k"))));
  expect(server.read(getOperation("row"))).toBe(11);
});

test("the server forgets a transaction once it is settled, and not before", () => {
  using sweep = spyOn(UnsettledKeys.prototype, "sweep");
  const server = afterTransaction();
  server.advance(120);
  server.check();
  server.write(txn(put("row"), remove(entry("other"))));
  expect(server.watch()).toBe(11);
  server.advance(130);
  expect([server.watch(), server.read(getOperation("row"))]).toEqual([1, 1]);
  server.advance(200);
  expect(sweep.mock.contexts[0].isEmpty).toBe(true);
});

test("a stale read of an entry waits only for a transaction", () => {
  const server = afterTransaction();
  server.write(remove(entry("other")));
  const readStale = (name) => server.read(getOperation(entry(name)), "writer", true);
  expect([readStale("k"), readStale("other")]).toEqual([7, 0]);
});

test("below level 10, where no client has a window, nothing waits", () => {
  const server = startLeader({ level: 9, isLoading: true });
  server.advance(100, null);
  server.write(txn(put("row"), remove(entry("k"))));
  expect([server.watch(), server.read(getOperation("row"))]).toEqual([0, 0]);
});

test("without a window, a transaction holds nothing on the leader, but it does on a follower", () => {
  const server = startLeader();
  const heldMs = () => {
    server.write(txn(put("row"), put(entry("k"))));
    return [server.watch(), server.read(getOperation("row"))];
  };
  expect(heldMs()).toEqual([0, 0]);
  server.advance(100, null);
  expect(heldMs()).toEqual([11, 11]);
});

test("the replies about a queue's jobs wait if the transaction has changed that queue", () => {
  const server = afterTransaction("queue/a/:id/1");
  const query = (prefix) => server.read({ kind: "queue-query", topic: "groups", prefix });
  expect([query("queue/a/:"), query("queue/b/:")]).toEqual([7, 0]);
  const prefix = "queue/a/:waiting/";
  const add = (fields) => server.read({ kind: "schedule", prefix, unique: "", ...fields });
  expect([
    server.read({ kind: "take", prefix }),
    server.read({ kind: "sweep", prefix }),
    add({ unique: "queue/a/:id/1" }),
    add({ coalesce: "keep-delay" }),
  ]).toEqual([7, 7, 7, 7]);
  expect([add({}), add({ unique: "queue/a/:id/2" })]).toEqual([0, 0]);
});

test("lists of leases, and a fetched reply, can reveal any key", () => {
  const server = afterTransaction();
  expect([server.read({ kind: "leases" }), server.read({ kind: "lease-keys" })]).toEqual([7, 7]);
  expect(server.write({ kind: "lease-grant", ttlMs: 60_000, lease: 0 })).toBe(0);
  server.advance(104, null);
  expect(server.write({ kind: "noop" })).toBe(7);
});

test("all keys wait if the transaction's keys are too many, or no longer in the history", () => {
  const large = startLeader();
  large.write(txn(...Array.from({ length: unsettledKeysMax }, (_, at) => put(`many/${at}`))));
  large.finishSlices();
  large.check();
  large.write(txn({ kind: "delete-range", ...range("many/") }, remove(entry("k"))));
  large.finishSlices();
  const compacted = startLeader();
  compacted.check();
  compacted.write(txn(put("row"), remove(entry("k"))));
  compacted.keys.compact(compacted.keys.revision);
  for (const server of [large, compacted]) {
    expect([server.watch(), server.read(getOperation("unrelated"))]).toEqual([11, 11]);
    expect([server.write(put("later")), server.watch()]).toEqual([0, 0]);
  }
});

test("a server that has just loaded a store with keys assumes that any of them is unsettled", () => {
  const server = startLeader({ isLoading: true });
  server.advance(5);
  expect([server.watch(), server.read(getOperation("row"))]).toEqual([11, 11]);
  expect(server.read({ kind: "time" })).toBe(0);
  server.advance(16);
  expect([server.watch(), server.read(getOperation("row"))]).toEqual([0, 0]);
});

test("a check lists all replaced entries or none, and the lists stay within their limits", async () => {
  const change = fc.record({
    cache: fc.nat(30),
    length: fc.constantFrom(1, 20_000, 20_000, 70_000),
    step: fc.nat(1),
  });
  await fc.assert(
    fc.property(fc.array(change, { minLength: 100, maxLength: 300 }), (drawn) => {
      const replaced = new ReplacedEntries(0);
      let index = 1;
      const changes = drawn.map(({ cache, length, step }) => {
        index += step;
        const added = { name: `${cache}`, index, key: "k".repeat(length) };
        replaced.add(added.name, added);
        return added;
      });
      let totalBytes = 0;
      for (const name of new Set(changes.map((one) => one.name))) {
        let bytes = 0;
        for (let since = index; since >= 0; since--) {
          const lengths = replaced.keysSince(name, since)?.map(({ length }) => length);
          if (lengths === undefined && since < index) continue;
          const all = changes.filter((one) => one.name === name && one.index > since);
          expect(lengths).toEqual(all.map(({ key }) => key.length));
          bytes = lengths.reduce((sum, length) => sum + length, 0);
        }
        expect(bytes).toBeLessThanOrEqual(replacedLimits.cacheBytesMax);
        totalBytes += bytes;
      }
      expect(totalBytes).toBeLessThanOrEqual(replacedLimits.bytesMax);
    }),
    { numRuns: 20 },
  );
});
