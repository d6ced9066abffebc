/** Tests how an import or a restore writes its keys in batches. */

import { expect, test } from "bun:test";
import { BatchWriter } from "../../../src/backup/batch-writer.ts";
import { Batches } from "../../../src/backup/batches.ts";
import { queueKeysOf } from "../../../src/operations/queues/queue-keys.ts";
import { clusterError } from "../../support/harness/backup-world.ts";
import { settle, track } from "../../support/harness/stubs.ts";
import { change, destinationOf, from, saved } from "./fake-destination.ts";

const foreign = (lastRevision) => ({ store: null, lastRevision });

test("a batch is limited to 256 KiB unless it contains a single key", () => {
  const batches = new Batches(3);
  const sizes = [300_000, 256 * 1024 - 3, 1, 0, 0, 0, 0];
  const full = sizes.map((bytes) => batches.add(change("k", undefined, bytes))?.length);
  expect(full).toEqual([undefined, 1, undefined, 2, undefined, undefined, 3]);
});

test("the revision jumps once, and jumps again only if the input reaches the new revision", async () => {
  const destination = destinationOf();
  const writer = new BatchWriter(destination, { onlyAdds: true });
  await writer.jumpOver(foreign(0));
  const [{ revision }] = destination.sent;
  await writer.jumpOver(foreign(revision - 1));
  expect(destination.sent).toHaveLength(1);
  await writer.jumpOver(foreign(revision));
  expect([destination.sent.length, writer.warnings]).toEqual([2, []]);
});

test("a credential that may not raise the revision is refused if the store is below the saved one", async () => {
  const failing = (code) => destinationOf({ reply: () => Promise.reject(clusterError(code)) });
  const destination = failing("not-permitted");
  const current = await destination.source.currentRevision();
  const writer = new BatchWriter(destination);
  await writer.jumpOver(foreign(current));
  await writer.jumpOver(foreign(1));
  expect([destination.sent.length, writer.warnings]).toEqual([1, []]);
  await expect(writer.jumpOver(foreign(current + 1))).rejects.toThrow(
    "would lower the fencing tokens",
  );
  await expect(new BatchWriter(failing("no-leader")).jumpOver(foreign(1))).rejects.toThrow(
    "no-leader",
  );
});

test("up to four batches are in flight, and batches after a failed one are not counted as done", async () => {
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

test("keys whose lease has expired are skipped with a warning, while other rejections are errors", async () => {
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
    "the import skipped 1 key that clients wrote in the meantime",
  ]);
});

test("a batch waits for an earlier batch with the same key, and is counted only after all earlier batches", async () => {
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

test("an add-only batch is split in half repeatedly until the existing key is isolated", async () => {
  function reply({ key, success, compare, condition }) {
    if (key !== undefined)
      return key === "b" && condition.kind === "absent" ? { kind: "condition-failed" } : null;
    const operands = success.map(({ key }) => ({ keys: key, field: "revision", operand: 0 }));
    expect(compare).toMatchObject({ kind: "and", operands });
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
  expect(keys).toEqual(["abcd", "ab", "cd", "a", "b"]);
  expect([writer.keptKeys, writer.done]).toMatchObject([1, { entries: 2, revision: 5 }]);
});

test.each([
  ["deleted", 1],
  ["absent", 0],
])(
  'a delete does not need a lease, and the reply "%s" counts as %d log entries',
  async (kind, entries) => {
    const destination = destinationOf({ reply: () => ({ kind, revision: 1 }) });
    const writer = new BatchWriter(destination);
    await writer.write([{ ...change("a", saved(9)), value: null }], from);
    await writer.end();
    expect([destination.sent, writer.done]).toMatchObject([
      [{ kind: "delete", key: "a" }],
      { entries },
    ]);
  },
);

test("the first key of a lease creates the lease for the other keys, and a failure is reported only after all such writes finish", async () => {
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

test("keys written by `LiveKeys` are counted, job keys are renamed, and the workers are woken at the end", async () => {
  const { limits, running, restored } = queueKeysOf("q");
  const destination = destinationOf();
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
  expect(writer.warnings).toEqual(["live"]);
});
