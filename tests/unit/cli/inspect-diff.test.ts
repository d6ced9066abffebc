/**
 * Tests `inspect --diff` with equal logs, uncommitted tails, and conflicts that Raft should make
 * impossible.
 */
import { describe, expect, test } from "bun:test";
import { Folder, inspect, LogWriter, put, register } from "./inspect-support.ts";

/** Returns a log with five committed entries in term 1. */
const common = (node: number): LogWriter =>
  new LogWriter(node)
    .enterTerm(1)
    .write(["leader", register, put("a", "1"), put("b", "2"), put("c", "3")])
    .advanceCommit();

async function diff(a: LogWriter, b: LogWriter) {
  using folder = Folder.of(a, b);
  const files = [`data/node${a.node}.log`, "--diff", `data/node${b.node}.log`];
  const { exit, stdout } = await inspect(folder, [...files, "--json"]);
  const text = await inspect(folder, files);
  expect(text.exit).toBe(exit);
  return { exit, text: text.stdout, stderr: text.stderr, ...JSON.parse(stdout) };
}

describe("two logs agree", () => {
  test("if they have the same entries, regardless of batches, votes and restarts", async () => {
    const other = new LogWriter(2)
      .enterTerm(1, 2)
      .recordPeer(1, 9)
      .write(["leader"])
      .write([register]);
    other
      .restart()
      .enterTerm(1, 2)
      .write([put("a", "1"), put("b", "2")])
      .write([put("c", "3")]);
    expect(await diff(common(1), other)).toMatchObject({
      exit: 0,
      verdict: "same",
      agree: { from: 1, to: 5 },
      difference: null,
    });
  });

  test("if one is a prefix of the other, and the output names the longer log", async () => {
    const longer = common(2).write([put("d", "4"), put("e", "5")]);
    const result = await diff(common(1), longer);
    expect(result).toMatchObject({ exit: 0, verdict: "tail", agree: { from: 1, to: 5 } });
    expect(result.text).toContain("data/node2.log is longer: its last entry is 7");
    expect((await diff(longer, common(1))).exit).toBe(0);
  });

  test("if they differ only in replaced entries", async () => {
    const other = common(2)
      .write([put("x", "9")])
      .enterTerm(3)
      .write(["leader"], 6);
    const one = common(1).enterTerm(3).write(["leader"]);
    expect(await diff(one, other)).toMatchObject({ exit: 0, verdict: "same" });
  });

  test("if they have the same entries but different segment boundaries", async () => {
    const fill = (node: number, segmentBytesMax: number): LogWriter => {
      const log = new LogWriter(node, { segmentBytesMax }).enterTerm(1).write(["leader", register]);
      for (let n = 0; n < 20; n++) log.write([put(`k${n}`, "v".repeat(500))]).advanceCommit();
      return log;
    };
    const result = await diff(fill(1, 4096), fill(2, 1 << 20));
    expect(result).toMatchObject({ exit: 0, verdict: "same", agree: { from: 1, to: 22 } });
  });
});

describe("a difference", () => {
  test("after the lower commit index is a normal uncommitted tail", async () => {
    const stale = common(1).write([put("d", "stale")]);
    const fresh = common(2)
      .enterTerm(2)
      .write(["leader", put("d", "fresh")])
      .advanceCommit();
    const result = await diff(stale, fresh);
    expect(result).toMatchObject({
      exit: 0,
      verdict: "tail",
      agree: { from: 1, to: 5 },
      difference: { index: 6, by: "term", a: { term: 1, value: "stale" }, b: { term: 2 } },
    });
    expect(result.text).toContain("entry 6 has a different term");
  });

  test("in an entry that is committed in both logs is a conflict, with exit code 1", async () => {
    const one = common(1)
      .write([put("d", "one")])
      .advanceCommit();
    const other = common(2).enterTerm(2).write(["leader"]).advanceCommit();
    expect(await diff(one, other)).toMatchObject({
      exit: 1,
      verdict: "conflict",
      difference: { index: 6, by: "term" },
    });
  });

  test("at the lower commit index is a conflict, but a difference one entry later is not", async () => {
    const one = common(1)
      .write([put("d", "one"), put("e", "one")])
      .advanceCommit(6);
    const other = (common2: LogWriter) => common2.enterTerm(2).write(["leader", put("e", "x")]);
    expect((await diff(one, other(common(2)).advanceCommit(6))).exit).toBe(1);
    expect((await diff(one, other(common(2)).advanceCommit(5))).exit).toBe(0);
  });

  test("between entries with the same index and term is always a conflict", async () => {
    const one = common(1).write([put("d", "one")]);
    const other = common(2).write([put("d", "two")]);
    const result = await diff(one, other);
    expect(result).toMatchObject({ exit: 1, verdict: "conflict" });
    expect(result.difference).toMatchObject({ index: 6, by: "content" });
    expect(result.text).toContain("entries with the same index and term must be equal");
  });

  test("is reported only for the first entry that differs", async () => {
    const one = common(1).write([put("d", "one"), put("e", "one")]);
    const other = common(2)
      .enterTerm(2)
      .write([put("d", "two"), put("e", "two")]);
    expect((await diff(one, other)).difference.index).toBe(6);
  });
});

test("comparing logs from two different clusters prints a warning", async () => {
  const other = new LogWriter(2, { cluster: 0xbad }).enterTerm(1).write(["leader"]);
  const { stderr } = await diff(common(1), other);
  expect(stderr).toContain("the logs belong to different clusters: 0000000004d2 and 000000000bad");
});
