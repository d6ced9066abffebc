/** Tests `client watch`. */

import { expect, test } from "bun:test";
import { revision as toRevision } from "../../../src/base/ids.ts";
import type { WatchOptions } from "../../../src/client/watches/watch.ts";
import type { WatchUpdate } from "../../../src/connection/watch-stream.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { client, FakeCluster, watchOf } from "./client-support.ts";

const deliveries: readonly WatchUpdate[] = [
  {
    kind: "events",
    events: [keyVersion("a", 3, "1"), keyVersion("b", 5, "2")],
    next: toRevision(6),
  },
  { kind: "events", events: [], next: toRevision(9) },
  { kind: "events", events: [keyVersion("a", 9, null)], next: toRevision(10) },
];

function watching(script: readonly WatchUpdate[] = deliveries) {
  const opened: WatchOptions[] = [];
  const openWatch = async (options: WatchOptions) => {
    opened.push(options);
    return watchOf(script);
  };
  return { opened, setting: { connection: { openWatch } } };
}

test("prints one change per line, followed by how to resume", async () => {
  const { opened, setting } = watching();
  const result = await client(["watch", "x", "--from", "2"], setting);
  expect(result.stdout).toBe("3  put a = 1\n5  put b = 2\n9  del a\n");
  expect(result.stderr).toContain("to continue: --from 10");
  expect(opened).toMatchObject([{ prefix: "x", from: toRevision(2) }]);
  expect(result.exit).toBe(0);
});

test("prints one JSON object per line, ending with the revision to resume from", async () => {
  const json = await client(["watch", "--from", "1", "--json"], watching().setting);
  expect(
    json.stdout
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line)),
  ).toEqual([
    { revision: 3, kind: "put", key: "a", value: "1", cursor: "3" },
    { revision: 5, kind: "put", key: "b", value: "2", cursor: "5" },
    { revision: 9, kind: "del", key: "a", cursor: "9" },
    { kind: "progress", next: 10, cursor: "9" },
  ]);
  const sexpr = await client(["watch", "--from", "1", "--sexpr"], watching().setting);
  expect(sexpr.stdout.split("\n").slice(1)).toEqual([
    '((revision 5) (kind "put") (key "b") (value "2") (cursor "5"))',
    '((revision 9) (kind "del") (key "a") (cursor "9"))',
    '((kind "progress") (next 10) (cursor "9"))',
    "",
  ]);
});

test("starts after the current revision if --from is not given", async () => {
  const cluster = new FakeCluster();
  for (const key of ["a", "b"]) await client(["put", key, "v"], { cluster });
  const { opened, setting } = watching();
  await client(["watch"], { cluster, ...setting });
  // The two puts are revisions 2 and 3.
  expect(opened).toMatchObject([{ prefix: "", from: toRevision(4) }]);
});

test("--count stops the watch, and the next watch resumes at the same revision if it has more changes", async () => {
  const one = await client(["watch", "--from", "1", "--count", "1", "--json"], watching().setting);
  expect(one.stdout.trim().split("\n").at(-1)).toBe('{"kind":"progress","next":4,"cursor":"3"}');
  const both = [keyVersion("a", 7, "1"), keyVersion("b", 7, "1")];
  const transaction = watching([{ kind: "events", events: both, next: toRevision(8) }]);
  const stopped = await client(
    ["watch", "--from", "1", "--count", "1", "--json"],
    transaction.setting,
  );
  const { next, cursor } = JSON.parse(stopped.stdout.trim().split("\n").at(-1)!);
  expect(next).toBe(7);
  const resumed = await client(["watch", "--after", cursor], transaction.setting);
  expect(resumed.stdout).toBe("7  put b = 1\n");
  expect(transaction.opened.at(-1)).toMatchObject({ from: 7 });
  const text = await client(["watch", "--from", "1", "--count", "1"], transaction.setting);
  expect(text.stderr).toContain(`to continue: --after ${cursor}`);
});

test("the cursor includes the store ID, and a resumed watch is tied to that store", async () => {
  const { opened, setting } = watching();
  const openWatch = async () => watchOf(deliveries, 0xabc000000001);
  const { stderr } = await client(["watch", "--from", "1"], { connection: { openWatch } });
  expect(stderr).toContain("to continue: --after 9@abc000000001");
  await client(["watch", "--after", "9@abc000000001"], setting);
  expect(opened).toMatchObject([{ from: 10, storeId: 0xabc000000001 }]);
});

test("--batches prints a transaction as one object, and --count does not stop in the middle of it", async () => {
  const events = [keyVersion("a", 7, "1"), keyVersion("b", 7, null), keyVersion("c", 8, "1")];
  const { setting } = watching([{ kind: "events", events, next: toRevision(9) }]);
  const args = ["watch", "--from", "1", "--batches", "--count", "1", "--json"];
  const lines = (await client(args, setting)).stdout.trim().split("\n");
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([
    { kind: "batch", revision: 7, cursor: "7", changes: [{ key: "a" }, { key: "b", kind: "del" }] },
    { kind: "progress", next: 8 },
  ]);
});

test("if all nodes reject the watch, the error states the limit", async () => {
  const { setting } = watching([{ kind: "refused", next: toRevision(3) }]);
  const { exit, stderr } = await client(["watch", "--from", "3"], setting);
  expect(exit).toBe(1);
  expect(stderr).toContain("limit of 200000");
});

test("exits with 1 and reports the first available revision if the changes were compacted", async () => {
  const compacted: WatchUpdate = { kind: "compacted", next: toRevision(3), first: toRevision(40) };
  const result = await client(
    ["watch", "k", "--from", "3", "--json"],
    watching([compacted]).setting,
  );
  expect(result.exit).toBe(1);
  expect(result.error).toMatchObject({ code: "compacted", applied: "no" });
  expect(JSON.stringify(result.error)).toContain("watch k --from 40");
});

test("a watch from a future revision does not claim that the store was replaced", async () => {
  const by = { kind: "older-store", last: toRevision(5) } as const;
  const { setting } = watching([{ kind: "replaced", next: toRevision(99), by }]);
  const { exit, stderr } = await client(["watch", "--from", "99"], setting);
  expect(exit).toBe(1);
  expect(stderr).toContain("the nodes have not reached the watch's revision");
});

const refusingNodes = [
  { id: null, address: { host: "127.0.0.1", port: 7101 }, reachability: { kind: "refused" } },
] as const;

test("fails after --timeout if no node has ever responded, even with --from", async () => {
  const silence: WatchUpdate = { kind: "silence", nodes: refusingNodes, hasAnswered: false };
  const { setting } = watching([silence, silence, silence, ...deliveries]);
  const result = await client(["watch", "--from", "1", "--timeout", "12s"], setting);
  expect({ exit: result.exit, stdout: result.stdout }).toEqual({ exit: 3, stdout: "" });
  expect(result.stderr).toContain("error[no-cluster]");
  expect(result.stderr.split("retrying")).toHaveLength(3);
});

test("prints a warning while no node responds, and keeps watching", async () => {
  const silence: WatchUpdate = { kind: "silence", nodes: refusingNodes, hasAnswered: true };
  const result = await client(["watch", "--from", "1"], watching([silence, ...deliveries]).setting);
  expect(result.stderr).toContain("no node answers");
  expect(result.stdout.split("\n")).toHaveLength(4);
});

test("an invalid revision or count is a usage error", async () => {
  expect((await client(["watch", "--from", "x"], watching().setting)).exit).toBe(2);
  for (const args of [
    ["--count", "0"],
    ["--after", "7.x"],
    ["--after", "7", "--from", "7"],
  ])
    expect((await client(["watch", ...args], watching().setting)).exit).toBe(2);
});

test("--prev prints the previous value, like get --at, until that value is compacted", async () => {
  const cluster = new FakeCluster();
  for (const value of ["0", "1"]) await client(["put", "a", value], { cluster });
  const { setting } = watching([
    {
      kind: "events",
      events: [{ ...keyVersion("a", 3, "1"), created: toRevision(2) }],
      next: toRevision(4),
    },
  ]);
  const watch = () => client(["watch", "--from", "3", "--prev"], { ...setting, cluster });
  const get = () => client(["get", "a", "--at", "2"], { cluster });
  expect((await watch()).stdout).toBe("3  put a = 1  (was 0)\n");
  expect((await get()).stdout.trim()).toBe("0");
  await client(["compact", "3"], { cluster });
  expect((await watch()).stdout).toBe("3  put a = 1\n");
  expect((await get()).stderr).toContain("compacted");
});

test("--prev prints each key's own previous value if the watch resumes inside a transaction", async () => {
  const cluster = new FakeCluster();
  const keys = ["a", "b", "c"];
  for (const key of keys) await client(["put", key, `old-${key}`], { cluster });
  const events = keys.map((key, at) => ({ ...keyVersion(key, 5, "new"), created: 2 + at }));
  const setting = { cluster, ...watching([{ kind: "events", events, next: 6 }]).setting };
  const { stderr } = await client(["watch", "--from", "5", "--count", "1"], setting);
  const [, cursor] = /--after (\S+)/.exec(stderr);
  const { stdout } = await client(["watch", "--after", cursor, "--prev"], setting);
  expect(stdout.match(/old-\w/g)).toEqual(["old-b", "old-c"]);
});
