/** Tests `inspect` on logs that begin with a snapshot, and on snapshot files. */
import { describe, expect, test } from "bun:test";
import { nodeId } from "../../../src/base/ids.ts";
import {
  Folder,
  inspect,
  jsonOf,
  LogWriter,
  lines,
  put,
  register,
  smallSegments,
} from "./inspect-support.ts";

const snap = (index: number): string => `data/node1.${`${index}`.padStart(15, "0")}.snap`;

/** Returns a log of 30 entries, of which the first 22 are covered by a snapshot. */
function compactedLog(): LogWriter {
  const log = new LogWriter(1, smallSegments)
    .enterTerm(1)
    .write(["leader", register])
    .advanceCommit();
  const write = (n: number): void => {
    log.write([put(`k${n % 10}`, `${n}`.repeat(200))]).advanceCommit();
  };
  for (let n = 0; n < 20; n++) write(n);
  log.snapshot();
  for (let n = 20; n < 28; n++) write(n);
  return log;
}

describe("a log that begins with a snapshot", () => {
  test("supports --at from the snapshot's index onward", async () => {
    using folder = Folder.of(compactedLog());
    for (const index of [22, 23, 30]) {
      const [state] = await jsonOf(folder, "data/node1.log", "--at", `${index}`);
      expect([state.index, state.keys.length, state.sessions.length]).toEqual([index, 10, 1]);
      const last = state.keys.find(({ key }: never) => key === `k${(index - 3) % 10}`);
      expect(last).toMatchObject({ revision: index - 1, value: `${index - 3}`.repeat(200) });
    }
    const early = await inspect(folder, ["data/node1.log", "--at", "21"]);
    expect(early.exit).toBe(6);
    expect(early.stderr).toContain("the log begins with entry 22");
  });

  test("has a summary that includes the snapshot's data", async () => {
    using folder = Folder.of(compactedLog());
    const [summary] = await jsonOf(folder, "data/node1.log", "--summary");
    expect(summary.first).toBeGreaterThan(1);
    expect(summary.store).toEqual({ index: 30, keys: 10, sessions: 1 });
    expect(summary.records.snapshot.count).toBe(1);
  });

  test("has a summary that ignores a membership entry that was replaced after a segment boundary", async () => {
    const log = new LogWriter(1, smallSegments)
      .enterTerm(1)
      .write([{ kind: "raw", bytes: "x".repeat(5000) }])
      .write([{ voters: [nodeId(1)], outgoing: [], learners: [] }]);
    const segments = log.disk.list().length;
    log.enterTerm(2).write(["leader"], log.last).advanceCommit().snapshot();
    expect(log.disk.list().length).toBeGreaterThanOrEqual(segments);
    using folder = Folder.of(log);
    const [summary] = await jsonOf(folder, "data/node1.log", "--summary");
    expect(summary.members).toEqual({ voters: [1, 2, 3], outgoing: [], learners: [] });
  });

  test("is valid only if its snapshot is present and intact", async () => {
    const log = compactedLog();
    using folder = Folder.of(log);
    expect(await inspect(folder, ["data/node1.log", "--verify"])).toMatchObject({ exit: 0 });
    const name = snap(22).slice("data/".length);
    log.disk.truncate(name, log.disk.size(name) - 8);
    using shorter = Folder.of(log);
    const refused = await inspect(shorter, ["data/node1.log", "--verify"]);
    expect([refused.exit, refused.stdout.slice(0, 7)]).toEqual([6, "invalid"]);
    expect(refused.stderr).toContain("snapshot-damaged");
    log.disk.remove(name);
    using without = Folder.of(log);
    const missing = await inspect(without, ["data/node1.log", "--verify"]);
    expect([missing.exit, missing.stderr.includes("is missing")]).toEqual([6, true]);
    const withoutSnapshot = await inspect(without, ["data/node1.log", "--at", "30"]);
    expect(withoutSnapshot.exit).toBe(6);
  });

  test("shows the snapshot record while its segment exists", async () => {
    const log = new LogWriter(1).enterTerm(1).write(["leader", register]).advanceCommit();
    using folder = Folder.of(log.snapshot());
    const shown = await jsonOf(folder, "data/node1.log", "--kind", "snapshot");
    expect(shown).toMatchObject([{ kind: "snapshot", id: { last: { index: 2, term: 1 } } }]);
  });
});

describe("a snapshot file", () => {
  test("is listed block by block", async () => {
    using folder = Folder.of(compactedLog());
    const { stdout, exit } = await inspect(folder, [snap(22)]);
    expect(exit).toBe(0);
    expect(lines(stdout).map((line) => line.split(" ")[0])).toEqual([
      "(snapshot",
      "(store",
      "(keys",
      "(sessions",
      "(end",
    ]);
    expect(lines(stdout)[0]).toContain('(index 22) (term 1) (time 1022) (cluster "0000000004d2")');
  });

  test("supports --verify and --summary, and --at only for its own index", async () => {
    using folder = Folder.of(compactedLog());
    expect((await inspect(folder, [snap(22), "--verify"])).stdout).toStartWith("valid ");
    const [summary] = await jsonOf(folder, snap(22), "--summary");
    expect(summary).toMatchObject({ last: { index: 22, term: 1 }, keys: 10, sessions: 1 });
    const fromLog = await inspect(folder, ["data/node1.log", "--at", "22"]);
    expect((await inspect(folder, [snap(22), "--at", "22"])).stdout).toBe(fromLog.stdout);
    const earlier = await inspect(folder, [snap(22), "--at", "21"]);
    expect(earlier.exit).toBe(1);
    expect(earlier.stderr).toContain("a snapshot contains only the state after its last entry, 22");
    expect((await inspect(folder, [snap(22), "--follow"])).exit).toBe(2);
    expect((await inspect(folder, [snap(22), "data/node1.log"])).exit).toBe(2);
  });

  test("results in exit code 6 if it is damaged", async () => {
    const log = compactedLog();
    const name = snap(22).slice("data/".length);
    const size = log.disk.size(name);
    const bytes = log.disk.read(name, 0, size);
    bytes[200] = (bytes[200] ?? 0) ^ 1;
    log.disk.remove(name);
    log.disk.create(name, bytes);
    using folder = Folder.of(log);
    for (const args of [[], ["--verify"], ["--summary"], ["--at", "22"]]) {
      const { exit, stderr } = await inspect(folder, [snap(22), ...args]);
      expect([exit, stderr.includes("checksum")]).toEqual([6, true]);
    }
  });
});
