/** Tests for how long a server holds the replies about cache entries, and what a check lists. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { getOperation, listAllKeys, putOperation } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { ReplacedEntries, replacedLimits } from "../../../src/store/caches/replaced-entries.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

const entry = (name: string, cache = "c") => `~boat-cache/${cache}/:${name}`;
const remove = (key: string) => ({ kind: "delete", key });
const put = (key: string) => putOperation(key, Uint8Array.of(1));

/** A leader at time 100 that has the entries "k" and "other". */
function startLeader() {
  const machine = storeDefinition().create();
  const { windows } = machine;
  let [index, sequence, now] = [0, 0, 0];
  const apply = (command) =>
    machine.apply(encodeCommand(command), { index: ++index, time: 0 }, null);
  const heldMs = (until: number) => Math.max(0, until - now);
  machine.setLevel(10);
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
    read: (operation, client = "writer") => heldMs(windows.queryHeldUntil(operation, client)),
    leaseOf: (key) => machine.query(getOperation(key), 0).lease,
    check(client = "reader", since = index) {
      const query = { kind: "cache-check", key: entry("k"), known: 0, since };
      const requester = { client, caller: { role: "client" }, unixMs: 0, time: 0 };
      return windows.grant(query, machine.query(query, 0), requester).window;
    },
  };
  server.write(put(entry("k")));
  server.write(put(entry("other")));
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
  expect(windows.queryHeldUntil(getOperation(entry("k")), "reader")).toBe(16);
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
