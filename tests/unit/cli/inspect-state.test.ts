/** Tests `inspect --at` by comparing the state at every index with a model. */
import { describe, expect, test } from "bun:test";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import {
  type Body,
  Folder,
  inspect,
  jsonOf,
  LogWriter,
  lines,
  put,
  register,
  remove,
  sampleLogWithTail,
  segmentedLog,
  smallSegments,
} from "./inspect-support.ts";

describe("the state at an index", () => {
  /** Computes the expected keys and values from a list of commands. */
  const model = (bodies: readonly Body[]): Map<string, string> => {
    const values = new Map<string, string>();
    for (const body of bodies) {
      if (body === "leader" || !("kind" in body)) continue;
      if (body.kind === "put") values.set(body.key, new TextDecoder().decode(body.value));
      if (body.kind === "delete") values.delete(body.key);
    }
    return values;
  };

  test("contains the effects of all entries up to the index, across segments", async () => {
    const bodies: Body[] = ["leader", register];
    for (let n = 0; n < 30; n++) {
      bodies.push(n % 5 === 4 ? remove(`k${n % 7}`) : put(`k${n % 7}`, `${n}`.repeat(200)));
    }
    const log = new LogWriter(1, smallSegments).enterTerm(1);
    for (const body of bodies) log.write([body]).advanceCommit();
    expect(log.disk.list().length).toBeGreaterThan(1);
    using folder = Folder.of(log);
    for (let index = 0; index <= bodies.length; index++) {
      const [state] = await jsonOf(folder, "data/node1.log", "--at", `${index}`);
      const expected = [...model(bodies.slice(0, index))].sort(([a], [b]) => (a < b ? -1 : 1));
      expect(state.index).toBe(index);
      expect(state.keys.map((item: never) => [item["key"], item["value"]])).toEqual(expected);
    }
  });

  test("does not include the effects of replaced entries", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const [state] = await jsonOf(folder, "data/node1.log", "--at", "5");
    expect(state.keys).toEqual([
      { key: "color", revision: 2, value: "blue" },
      { key: "shape", revision: 3, value: "round" },
    ]);
  });

  test("contains the sessions with their cached replies", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const [state] = await jsonOf(folder, "data/node1.log", "--at", "4");
    expect(state.sessions).toEqual([
      {
        id: 2,
        lastUsed: 1004,
        acknowledged: 1,
        replies: [
          { sequence: 1, reply: "(written (revision 2))" },
          { sequence: 2, reply: "(written (revision 3))" },
        ],
      },
    ]);
  });

  test("is printed identically for every node, and is a single s-expression with or without --sexpr", async () => {
    using folder = Folder.of(sampleLogWithTail(1), sampleLogWithTail(2));
    const one = await inspect(folder, ["data/node1.log", "--at", "6"]);
    const two = await inspect(folder, ["data/node2.log", "--at", "6"]);
    expect(one.stdout).toBe(two.stdout);
    const onOneLine = await inspect(folder, ["data/node1.log", "--at", "6", "--sexpr"]);
    expect(lines(onOneLine.stdout)).toHaveLength(1);
    expect(parseSexp(one.stdout)).toEqual(parseSexp(onOneLine.stdout));
    expect(formatSexp(parseSexp(one.stdout))).toBe(lines(onOneLine.stdout)[0]!);
  });

  test("comes with a warning if the entry is not known to be committed", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const known = await inspect(folder, ["data/node1.log", "--at", "6"]);
    expect(known.stderr).toBe("");
    const open = await inspect(folder, ["data/node1.log", "--at", "7"]);
    expect(open.exit).toBe(0);
    expect(open.stderr).toContain("entry 7 may still be replaced");
  });

  test("contains only the key given with --key, and the exit code is 1 if that key does not exist", async () => {
    using folder = Folder.of(sampleLogWithTail().advanceCommit());
    const found = await inspect(folder, [
      "data/node1.log",
      "--at",
      "3",
      "--key",
      "color",
      "--json",
    ]);
    expect(JSON.parse(found.stdout)).toEqual({
      index: 3,
      term: 1,
      time: 1003,
      revision: 2,
      hash: "b4866398",
      keys: [{ key: "color", revision: 2, value: "blue" }],
    });
    const absent = await inspect(folder, ["data/node1.log", "--at", "8", "--key", "shape"]);
    expect([absent.exit, absent.stderr]).toEqual([1, ""]);
    expect(parseSexp(absent.stdout).kind).toBe("list");
  });

  test("is an error with exit code 1 if the index is beyond the last entry", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const { exit, stderr } = await inspect(folder, ["data/node1.log", "--at", "9"]);
    expect(exit).toBe(1);
    expect(stderr).toContain("the last entry is 8");
  });

  test("is an error with exit code 6 if the first entries are missing", async () => {
    using folder = Folder.of(segmentedLog());
    const closed = [...new Bun.Glob("node1.0*.log").scanSync(folder.path)].sort();
    await Bun.file(folder.file(closed[0]!)).delete();
    const { exit, stderr } = await inspect(folder, ["data/node1.log", "--at", "30"]);
    expect(exit).toBe(6);
    expect(stderr).toContain("error[log-incomplete]");
  });
});

test("`--at last` prints the state after the last entry, even if it is not committed", async () => {
  const log = sampleLogWithTail();
  using folder = Folder.of(log);
  expect(await jsonOf(folder, "data/node1.log", "--at", "last")).toEqual(
    await jsonOf(folder, "data/node1.log", "--at", `${log.last}`),
  );
});
