/** Batches, leases and expiry of an import or a restore, against a store whose replies the test chooses. */
import { expect, test } from "bun:test";
import { Batches, BatchWriter } from "../../../src/backup/batch-writer.ts";
import { NewLeases } from "../../../src/backup/new-leases.ts";
import { expiryOf, SavedExpiry } from "../../../src/backup/saved-expiry.ts";
import { queueKeysOf } from "../../../src/store/operations/queue-keys.ts";
import { clusterError } from "../../harness/backup-world.ts";
import { settle, track } from "../../harness/stubs.ts";

/** Cluster 3, at revision 50 and the time 5000. `leases` has rows of id, TTL and origin. */
function destinationOf({ leases = [], id = 1, lacks = "", reply = () => null } = {}) {
  const sent = [];
  const send = async (operation, timeouts) => {
    sent.push({ ...operation, timeouts });
    return (await reply(operation)) ?? { kind: "written", revision: sent.length, lease: 70 };
  };
  return {
    name: "the import",
    sent,
    send,
    expect: async (operation) =>
      operation.kind === "time" ? { unixMs: 5000 } : await send(operation),
    errorOf: (_, { kind }) => new Error(kind),
    unixMs: () => 4000,
    connection: {
      client: { now: 100 },
      supports: () => true,
      using: async (feature, work) => (feature === lacks ? null : work()),
    },
    source: {
      clusterId: async () => 3,
      identity: async () => ({ id }),
      currentRevision: async () => 50,
      leases: async () => new Map(leases.map(([id, ttlMs, origin]) => [id, { ttlMs, origin }])),
    },
  };
}

const change = (key, lease = undefined, bytes = 1) => ({
  key,
  value: new Uint8Array(bytes),
  lease,
});
const saved = (id, ttlMs = 1000, expiresAt = undefined) => ({ id, ttlMs, expiresAt });
const from = { cluster: 3 };

test("a batch has at most 256 KiB, unless it has one key", () => {
  const batches = new Batches(3);
  const sizes = [300_000, 256 * 1024 - 3, 1, 0, 0, 0, 0];
  const full = sizes.map((bytes) => batches.add(change("k", undefined, bytes))?.length);
  expect(full).toEqual([undefined, 1, undefined, 2, undefined, undefined, 3]);
});

test("revisions jump once, and again only for an input beyond the jump", async () => {
  const destination = destinationOf();
  const writer = new BatchWriter(destination, { onlyAdds: true });
  await writer.jumpOver(0);
  const [{ revision }] = destination.sent;
  await writer.jumpOver(revision - 1);
  expect(destination.sent).toHaveLength(1);
  await writer.jumpOver(revision);
  expect([destination.sent.length, writer.warnings]).toEqual([2, []]);
  expect(writer.batchKeysMax).toBe(new BatchWriter(destination).batchKeysMax);
});

test("a jump that the level or the key does not allow is a warning", async () => {
  for (const onlyAdds of [true, false]) {
    const writer = new BatchWriter(destinationOf({ lacks: "jump" }), { onlyAdds });
    await writer.jumpOver(1);
    expect(writer.batchKeysMax === 126).toBe(onlyAdds);
    expect(writer.warnings).toEqual([
      "at feature level 1, revisions do not jump, so fencing tokens can be lower than before; run `cluster upgrade`, and repeat this command",
    ]);
  }
  const failing = (code) => destinationOf({ reply: () => Promise.reject(clusterError(code)) });
  const destination = failing("not-permitted");
  const writer = new BatchWriter(destination);
  await writer.jumpOver(50);
  expect(writer.warnings).toEqual([]);
  await writer.jumpOver(2 ** 47);
  await writer.jumpOver(1);
  expect(destination.sent).toHaveLength(1);
  expect(writer.warnings).toEqual([
    "with a named key, revisions do not jump, so fencing tokens can be lower than in the saved store; to raise them, repeat this command with a role key",
  ]);
  await expect(new BatchWriter(failing("no-leader")).jumpOver(1)).rejects.toThrow("no-leader");
});

test("four batches are in flight, and none after a failed one is counted", async () => {
  const destination = destinationOf({ reply: ({ key }) => (key === "f" ? { kind: "bad" } : null) });
  const writer = new BatchWriter(destination);
  for (const [at, key] of [..."abcdefg"].entries())
    await writer.write([change(key)], { ...from, line: at + 1 }).catch(() => undefined);
  expect(await writer.settle()).toBe(false);
  expect(destination.sent.slice(0, 5).map(({ timeouts }) => timeouts)).toEqual([1, 2, 3, 4, 4]);
  expect(writer.done).toEqual({ keys: 5, entries: 5, line: 5, revision: 5 });
  await expect(writer.write([change("h")], from)).rejects.toThrow("bad");
  await expect(writer.write([change("h")], from)).rejects.toThrow("bad");
});

test("keys whose lease has expired are left out with a warning, and other refusals are errors", async () => {
  async function write(changes, ...replies) {
    const reply = () => replies.shift();
    const writer = new BatchWriter(destinationOf({ leases: [[4, 1000, "grant"]], reply }));
    await writer.write(changes, from);
    return writer.finish().then(
      () => writer.warnings,
      ({ message }) => message,
    );
  }
  const [plain, leased] = [change("a"), change("b", saved(4))];
  const refused = (operationIndex, reason = "no-such-lease") => ({
    kind: "txn-refused",
    reason,
    operationIndex,
  });
  const warnings = ["the leases of 1 key expired during the import"];
  expect(await write([leased], { kind: "lease-unknown" })).toEqual(warnings);
  expect(await write([plain, leased], refused(1))).toEqual(warnings);
  expect(await write([plain, leased], refused(0))).toBe("txn-refused");
  expect(await write([plain, leased], refused(1, "other"))).toBe("txn-refused");
  expect(await write([leased], { kind: "bad" })).toBe("bad");
  expect(await write([change("c", saved(5))], { kind: "bad" })).toBe("bad");
  expect(await write([change("c", saved(5))], { kind: "condition-failed" })).toEqual([
    "the import has left 1 key as clients wrote them meanwhile",
  ]);
});

const leases = [
  [4, 1000, "grant"],
  [5, 1000, "put"],
  [6, 1000, "put"],
];

test("a lease of the store stands for one saved lease with the same TTL", async () => {
  const own = await new NewLeases(destinationOf({ leases })).matcher(3);
  expect([own(saved(4), 4), own(saved(9), 9), own(saved(4), 5), own(saved(4, 7), 5)]).toEqual([
    true,
    true,
    false,
    false,
  ]);
  const other = await new NewLeases(destinationOf({ leases })).matcher(2);
  for (const [id, current, isSame] of [
    [4, 4, false],
    [4, 8, false],
    [4, 5, true],
    [4, 5, true],
    [4, 6, false],
    [9, 5, false],
    [9, 6, true],
  ])
    expect([id, current, other(saved(id), current)]).toEqual([id, current, isSame]);
});

test("a lease is created once, and again if it ends before its time", async () => {
  const destination = destinationOf({ leases });
  const made = new NewLeases(destination);
  const find = (lease, created = 70) => made.find(lease, 3, async () => created);
  expect([await find(saved(0)), await find(saved(0))]).toEqual(["created", "created"]);
  expect(await find(saved(9), 0)).toBe("created");
  expect(await Promise.all([find(saved(9)), find(saved(9))])).toEqual(["created", 70]);
  made.onEnded(saved(9), 71);
  expect(await find(saved(9))).toBe(70);
  destination.connection.client.now += 999;
  made.onEnded(saved(9), 70);
  expect(await find(saved(9))).toBe("created");
  destination.connection.client.now += 1000;
  made.onEnded(saved(9), 70);
  expect([await find(saved(9)), (await made.matcher(3))(saved(9), 70)]).toEqual([null, false]);
  expect([await find(saved(4)), await find(saved(5, 7))]).toEqual([4, "created"]);
  made.onEnded(saved(4, 1000, 9000), 4);
  expect(await find(saved(4, 1000, 9000))).toBe("created");
});

test("a key keeps its moment, or gets the remaining time in a store without moments", async () => {
  expect([saved(4), saved(0, 7, 9), saved(4, 7, 9)].map(expiryOf)).toEqual([
    { kind: "ttl", ttlMs: 1000 },
    { kind: "at", expiresAt: 9 },
    { kind: "at", expiresAt: 9, ttlMs: 7 },
  ]);
  const remaining = async (id, keys) => {
    const destination = destinationOf({ id, leases });
    const expiry = new SavedExpiry(destination, new NewLeases(destination));
    return [await expiry.remaining(keys, 3), expiry.warnings];
  };
  const until = (key, expiresAt, id = 9) => change(key, saved(id, 1000, expiresAt));
  const kept = [change("plain"), until("soon", 5001), until("renewed", 1, 4)];
  expect(await remaining(1, [until("gone", 5000), until("rate-limit/x", 1), ...kept])).toEqual([
    kept,
    [expect.stringMatching(/^the import leaves out 1 key whose TTL has passed: .?gone.?$/)],
  ]);
  expect(await remaining(0, [kept[0], until("a", 4001), until("b", 4500.5)])).toEqual([
    [kept[0], change("a", saved(9, 100)), change("b", saved(9, 501))],
    [],
  ]);
});

test("a batch waits for an earlier one with one of its keys, and is counted after all earlier ones", async () => {
  const slow = Promise.withResolvers();
  const destination = destinationOf({ reply: ({ key }) => (key === "c" ? slow.promise : null) });
  const writer = new BatchWriter(destination);
  for (const key of "abcd") await writer.write([change(key)], from);
  void writer.write([change("c"), change("e")], from);
  await settle();
  expect([destination.sent.length, writer.done.keys]).toEqual([4, 2]);
  await settle(slow.resolve());
  await writer.finish();
  await writer.write([change("f"), change("f", undefined, 2)], from);
  expect(destination.sent.slice(4)).toMatchObject([
    { kind: "txn", compare: { kind: "and", operands: [] }, failure: [] },
    { kind: "put", value: new Uint8Array(2), timeouts: 1 },
  ]);
});

test("a batch that only adds is halved until the key that exists is alone", async () => {
  function reply({ key, success, compare, condition }) {
    if (key !== undefined)
      return key === "b" && condition.kind === "absent" ? { kind: "condition-failed" } : null;
    const operands = success.map(({ key }) => ({ kind: "exists", keys: key }));
    expect(compare).toEqual({ kind: "not", operand: { kind: "or", operands } });
    return { kind: "transacted", revision: 1, branch: success[1].key === "b" ? "else" : "then" };
  }
  const destination = destinationOf({ reply });
  const writer = new BatchWriter(destination, { onlyAdds: true });
  await writer.write(
    [..."abcd"].map((key) => change(key)),
    from,
  );
  await writer.end();
  const keys = destination.sent.map((one) => (one.success ?? [one]).map(({ key }) => key).join(""));
  expect(keys).toEqual(["abcd", "ab", "a", "b", "cd"]);
  expect([writer.keptKeys, writer.done]).toMatchObject([1, { entries: 2, revision: 3 }]);
});

test.each([
  ["deleted", 1],
  ["absent", 0],
])("a delete needs no lease; %s is %d log entries", async (kind, entries) => {
  const destination = destinationOf({ reply: () => ({ kind, revision: 1 }) });
  const writer = new BatchWriter(destination);
  await writer.write([{ ...change("a", saved(9)), value: null }], from);
  await writer.end();
  expect([destination.sent, writer.done]).toMatchObject([
    [{ kind: "delete", key: "a" }],
    { entries },
  ]);
});

test("the first key of a lease creates it, the others join it, and a failure waits for all such writes", async () => {
  const slow = Promise.withResolvers();
  const destination = destinationOf({
    reply: ({ key }) => ({ c: { kind: "bad" }, d: slow.promise })[key],
  });
  const writer = new BatchWriter(destination);
  await writer.write([change("a", saved(9)), change("b", saved(9))], from);
  await writer.finish();
  expect(destination.sent.map(({ expiry }) => expiry)).toEqual([
    { kind: "ttl", ttlMs: 1000 },
    { kind: "lease", lease: 70 },
  ]);
  await writer.write([change("c", saved(7)), change("d", saved(8))], from);
  const ended = track(writer.end());
  await settle();
  expect(ended.isSettled).toBe(false);
  await settle(slow.resolve());
  expect(ended.error.message).toBe("bad");
});

test("keys of live queues are counted, jobs get their new names, and the end wakes the workers", async () => {
  const { limits, running, restored } = queueKeysOf("q");
  const destination = destinationOf({ lacks: "queue-limits" });
  const live = {
    warnings: ["live"],
    finish: () => destination.send({ key: "finish" }),
    async sort([first, ...rest], { revision, isOwn }) {
      expect([revision, await isOwn()]).toEqual([8, true]);
      return { written: [first], rest, revisions: [30, 40] };
    },
  };
  const job = (due) => `${running}00000000000${due}-000000000001-0000`;
  const writer = new BatchWriter(destination, { live });
  await writer.write([change(limits), change(job(9))], { ...from, revision: 8 });
  await writer.end();
  expect(destination.sent.map(({ key, success }) => key ?? success[0].key)).toEqual([
    job(0),
    "finish",
    restored,
    restored,
  ]);
  expect(writer.done).toMatchObject({ keys: 2, entries: 3, revision: 40 });
  expect(writer.warnings).toEqual(["live", expect.stringContaining("level 4")]);
});
