/**
 * Tests key TTLs at feature level 3: what they cost, what can be done with their lease IDs, and how
 * they are stored in snapshots.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { featureLevel, logIndex, millis } from "../../../src/base/ids.ts";
import {
  getOperation,
  listAllKeys,
  putOperation,
  storeLimits,
} from "../../../src/operations/command.ts";
import { decodeCommand } from "../../../src/operations/encoding.ts";
import { storeCodec } from "../../../src/operations/messages.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { StoreMachine } from "../../../src/store/machine.ts";
import {
  restoreStore,
  StoreSerializer,
  visitSections,
} from "../../../src/store/snapshot-sections.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { applyCommand, createStore, readStore, setLevel } from "../../../src/store/store.ts";
import { readChangePage } from "../../../src/store/watches/change-pages.ts";

const epoch = Date.UTC(2030, 0);
const value = encodeUtf8("v");
const lockEntry = "lock/a/0123456789ab";
const put = (key, expiry = null) => putOperation(key, value, { expiry });
const ttl = (ttlMs) => ({ kind: "ttl", ttlMs });
const batch = (success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});

function start({ knowsTime = true, leasesMax = 3, level = 3 } = {}) {
  const store = createStore();
  setLevel(store, featureLevel(level), { ...storeLimits, leasesMax });
  const machine = new StoreMachine(store);
  const state = { index: 0, time: 0 };
  const apply = (command) =>
    applyCommand(store, { index: logIndex(++state.index), time: millis(state.time) }, command);
  const { session } = apply({ kind: "register", nonce: 0 });
  const request = (operation) => ({
    ...{ kind: "request", session, operation },
    ...{ sequence: state.index, acknowledged: state.index },
  });
  const setTime = (unixMs) => apply({ kind: "time", unixMs, doubtMs: 0 });
  if (knowsTime) setTime(epoch);
  return {
    ...{ store, machine, state, apply, request, setTime },
    send: (operation) => apply(request(operation)),
    read: (operation) => readStore(store, operation, millis(state.time)),
    expire: () => apply({ kind: "expire", leases: machine.expiry.takeExpired(millis(state.time)) }),
    keys: () => [...store.keys.keysFrom("")],
  };
}

const listLeases = { kind: "leases", after: 0, limit: 100 };

test("TTLs and rate limits do not use up leases, and each TTL counts as 40 bytes of the quota", () => {
  const [plain, expiring] = [start(), start()];
  for (let at = 0; at < 20; at++) {
    plain.send(put(`k${at}`));
    expiring.send(put(`k${at}`, ttl(1000)));
  }
  expect(usedBytes(expiring.store) - usedBytes(plain.store)).toBe(20 * 40);
  for (let at = 0; at < 20; at++)
    expiring.send({ kind: "admit", key: `rate-limit/${at}`, limit: 1, windowMs: 1000, cost: 1 });
  expect([expiring.keys().length, expiring.store.leases.byId.size]).toEqual([40, 0]);
  const memoryBytes = usedBytes(plain.store) + 39;
  plain.apply({ kind: "quota", quota: { memoryBytes, diskBytes: 2 ** 40, historyBytes: 2 ** 20 } });
  expect(plain.send(put("k0", ttl(1000))).kind).toBe("store-full");
});

test("a TTL expires by wall-clock time, but downtime does not count against a lock entry's TTL", () => {
  const { send, setTime, expire, keys } = start();
  send(batch([put("a", ttl(1000)), put(lockEntry, ttl(1000))]));
  send(put("b", { kind: "at", expiresAt: epoch + 2000 }));
  send({ kind: "incr", key: "c", by: 1, expiresAt: epoch + 2001 });
  const after = (ms) => [setTime(epoch + ms), expire(), keys()][2];
  expect(after(999)).toEqual(["a", "b", "c", lockEntry]);
  expect(after(1000)).toEqual(["b", "c", lockEntry]);
  expect(after(2000)).toEqual(["c", lockEntry]);
  expect(after(1e9)).toEqual([lockEntry]);
});

test("a TTL's lease can be listed, renewed, shared and revoked, and ends with its last key", () => {
  const { send, read, state, keys, expire } = start();
  const { lease } = send(put("a", ttl(1000)));
  expect(send({ kind: "lease-grant", ttlMs: 500, lease })).toEqual({ kind: "lease-exists", lease });
  state.time = 400;
  expect(send({ kind: "lease-keep-alive", lease })).toMatchObject({ lease, ttlMs: 1000 });
  send(batch([{ kind: "delete", key: "a" }, put("b", { kind: "lease", lease })]));
  send(put("c", { kind: "lease", lease }));
  expect(read(getOperation("c"))).toMatchObject({ lease, expiresAt: epoch + 1400 });
  expect(read(listLeases).items).toEqual([
    { lease, origin: "put", ttlMs: 1000, deadline: 1400, keys: 2 },
  ]);
  expect(read({ kind: "lease-keys", lease, after: "" }).keys).toEqual(["b", "c"]);
  state.time = 1399;
  expect(expire().keys).toBe(0);
  expect(send({ kind: "lease-revoke", lease })).toMatchObject({ keys: 2 });
  const second = send(put("d", ttl(100))).lease;
  state.time += 100;
  expect(send({ kind: "lease-keep-alive", lease: second }).kind).toBe("lease-unknown");
  send(put("d"));
  expect([keys(), read(listLeases).items]).toEqual([["d"], []]);
});

test("after an upgrade, TTL leases keep their IDs and remaining time, and stop counting toward the lease limit", () => {
  const { store, send, read, state, setTime } = start({ knowsTime: false });
  send(put("a", ttl(5000)));
  send(put(lockEntry, ttl(5000)));
  send({ kind: "lease-grant", ttlMs: 5000, lease: 0 });
  expect(send(put("b", ttl(5000))).kind).toBe("lease-limit");
  state.time = 2000;
  const before = read(listLeases);
  setTime(epoch);
  expect([read(listLeases), store.leases.byId.size]).toEqual([before, 2]);
  expect(read(getOperation("a")).expiresAt).toBe(epoch + 3000);
  expect(read(getOperation(lockEntry)).expiresAt).toBeUndefined();
});

test("a snapshot contains the TTLs and the expiry times of old versions as of when it started", () => {
  const { store, machine, send, read, state } = start();
  const { lease } = send(put("a", ttl(1000)));
  send(batch([{ kind: "delete", key: "a" }, put("b", { kind: "lease", lease })]));
  for (const ttlMs of [2000, 3000]) send(put("a", ttl(ttlMs)));
  send(put("plain"));
  state.time = 500;
  const hashBefore = machine.hash;
  send({ kind: "lease-keep-alive", lease });
  const history = { kind: "history", key: "a", before: 0, limit: 10 };
  const reads = [listLeases, listAllKeys, history];
  const [expected, hash] = [reads.map(read), machine.hash];
  expect(hash).not.toBe(hashBefore);
  const moments = [3000, 2000, undefined, 1000].map((ms) => ms && epoch + ms);
  expect(expected[2].items.map(({ expiresAt }) => expiresAt)).toEqual(moments);
  const serializer = new StoreSerializer(store, 2);
  state.time = 900;
  send({ kind: "lease-keep-alive", lease });
  send(put("a"));
  const [loader, visited] = [restoreStore(featureLevel(3)), new Map()];
  const onVersion = ({ key, expiresAt }) => visited.set(key, expiresAt);
  const visit = visitSections({ onRevision() {}, onLease() {}, onVersion });
  for (let block = serializer.next(); block !== null; block = serializer.next())
    if (block.bytes.length > 0) expect([loader.add(block), visit(block)]).toEqual(["added", true]);
  const loaded = loader.finish()!;
  expect(reads.map((operation) => readStore(loaded, operation, millis(500)))).toEqual(expected);
  expect(new StoreMachine(loaded).hash).toBe(hash);
  expect([...visited]).toEqual([
    ["a", epoch + 3000],
    ["b", epoch + 1500],
    ["plain", undefined],
  ]);
});

test("while many keys are overdue, only requests for those keys wait, and the requested keys are deleted first", () => {
  const { machine, send, request, setTime, expire, keys } = start();
  const at = { kind: "at", expiresAt: epoch + 1000 };
  send(batch(Array.from({ length: 5000 }, (_, index) => put(`s/${1000 + index}`, at))));
  const { lease } = send(put("token", at));
  send(put(lockEntry, ttl(1000)));
  const waits = (query) => machine.expiry.delaysQuery(query, millis(0));
  const before = (operation) => machine.expiry.commandBefore(request(operation), millis(0));
  const list = (prefix) => ({ ...listAllKeys, prefix });
  expect([waits(list("")), before({ kind: "incr", key: "token", by: 1 })]).toEqual([false, null]);
  setTime(epoch + 1000);
  const queries = [getOperation("token"), list("t"), list(""), list("lock/"), getOperation("x")];
  expect(queries.map(waits)).toEqual([true, true, true, false, false]);
  const ifAbsent = { ...put("token"), condition: { kind: "absent" } };
  expect(decodeCommand(before(ifAbsent))).toEqual({ kind: "expire", leases: [lease] });
  expect([before(batch([list("s/")])), before(put("token"))]).toEqual(["wait", null]);
  expect([expire().keys, keys().includes("token")]).toEqual([4000, false]);
  expect([expire().keys, keys()]).toEqual([1001, [lockEntry]]);
});

test("only a write with a past expiry is followed by an expire command, which deletes its keys", () => {
  const { store, machine, state, send, request, keys } = start();
  const after = (operation, time = millis(0)) =>
    machine.expiry.commandAfter(request(operation), logIndex(state.index + 1), time);
  const [past, future] = [epoch, epoch + 1].map((expiresAt) => ({ kind: "at", expiresAt }));
  expect([put("a"), put("a", ttl(100)), put("a", future)].map((one) => after(one))).toEqual([
    null,
    null,
    null,
  ]);
  expect(decodeCommand(after(put("a", future), null)).leases).toHaveLength(1);
  // More than 256 IDs wrap around, and one command expires at most 4,000.
  const puts = Array.from({ length: 4001 }, (_, at) => put(`k/${1000 + at}`, past));
  const write = { ...batch([]), compare: { kind: "or", operands: [] }, failure: puts };
  const removal = decodeCommand(after(write));
  send(write);
  applyCommand(store, { index: logIndex(++state.index), time: millis(0) }, removal);
  expect(keys()).toEqual(["k/5000"]);
});

test("`expiresAt` is part of every reply and page of changes that describes the key", () => {
  const { store, send, read } = start();
  send(put("a", ttl(1000)));
  const history = { kind: "history", key: "a", before: 0, limit: 1 };
  const lists = [listAllKeys, { ...listAllKeys, includeValues: true }];
  const replies = [...[getOperation("a"), history, ...lists].map(read), send(batch(lists))];
  for (const reply of replies) {
    const responses = [{ id: 1, outcome: { kind: "replied", reply, index: 1, term: 1 } }];
    const [body] = storeCodec.packResponses(responses, 1200);
    const decoded = storeCodec.decodeResponses(body);
    expect(JSON.stringify(decoded).includes("expiresAt")).toBe(true);
    expect(decoded).toEqual(responses);
  }
  const page = readChangePage(store, { kind: "changes", from: 2, to: 2, skip: 0 });
  expect("expiresAt" in changePageSchema.decode(page.bytes).items[0]).toBe(true);
});

function reloaded(store) {
  const loader = restoreStore(store.level);
  const blocks = new StoreSerializer(store);
  for (let block = blocks.next(); block !== null; block = blocks.next())
    if (block.bytes.length > 0) expect(loader.add(block)).toBe("added");
  return loader.finish();
}

test.each([
  [3, { moment: 0, renewed: 0, duration: 0 }, undefined],
  [4, { moment: 5000, renewed: 0, duration: 0 }, 5000],
])(
  "at level %d, setting the clock back by 5 s delays the deadlines by %j",
  (level, delays, shiftedMs) => {
    const { store, state, send, setTime } = start({ level });
    const moment = { kind: "at", expiresAt: epoch + 60_000 };
    send(put("moment", moment));
    send(put("duration", ttl(60_000)));
    const { lease } = send(put("renewed", moment));
    state.time = 1000;
    send({ kind: "lease-keep-alive", lease });
    const deadlines = (one) =>
      Object.keys(delays).map((key) => one.leases.ttls.get(one.keys.leaseOf(key)).deadline);
    const before = deadlines(store);
    const earlier = reloaded(store);
    setTime(epoch - 4000);
    const command = { kind: "time", unixMs: epoch - 4000, doubtMs: 0 };
    applyCommand(earlier, { index: logIndex(state.index), time: millis(1000) }, command);
    for (const one of [store, earlier, reloaded(store)]) {
      expect(deadlines(one).map((deadline, at) => deadline - before[at])).toEqual(
        Object.values(delays),
      );
      expect(one.leases.ttls.hash).toBe(reloaded(store).leases.ttls.hash);
      expect(one.leases.ttls.firstDeadline).toBe(epoch + 60_000);
      expect(one.clock.shiftedMs).toBe(shiftedMs);
    }
  },
);

test("a renewal never moves a deadline earlier", () => {
  const { send, state, expire, keys } = start();
  const { lease } = send(put("k", { kind: "at", expiresAt: epoch + 60_000, ttlMs: 1000 }));
  send({ kind: "lease-keep-alive", lease });
  const keysAt = (time) => {
    state.time = time;
    expire();
    return keys();
  };
  expect([59_000, 61_000].map(keysAt)).toEqual([["k"], []]);
});

test("a lease that expires in the same entry as a TTL can no longer be renewed", () => {
  const { send, state, expire, keys } = start();
  const { lease } = send({ kind: "lease-grant", ttlMs: 1000, lease: 0 });
  send(put("leased", { kind: "lease", lease }));
  send(put("timed", ttl(1000)));
  state.time = 1000;
  expect([expire().keys, keys()]).toEqual([2, []]);
  expect(send({ kind: "lease-keep-alive", lease }).kind).toBe("lease-unknown");
});
