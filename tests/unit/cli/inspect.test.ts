/** Tests the output formats and flags of `inspect` on intact logs. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runCommandLine } from "../../../src/cli/run.ts";
import { joinMessages } from "../../../src/operations/joined-messages.ts";
import {
  Folder,
  inspect,
  jsonOf,
  LogWriter,
  lines,
  put,
  register,
  sampleLogWithTail,
  segmentedLog,
  smallSegments,
} from "./inspect-support.ts";

describe("the list of records", () => {
  test("has one s-expression per line, with or without --sexpr", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const text = await inspect(folder, ["data/node1.log"]);
    expect(text.exit).toBe(0);
    expect(text.stderr).toBe("");
    expect(lines(text.stdout).map(parseSexp).map(formatSexp)).toEqual(lines(text.stdout));
    const sexpr = await inspect(folder, ["data/node1.log", "--sexpr"]);
    expect(sexpr.stdout).toBe(text.stdout);
  });

  test("covers the file without gaps", async () => {
    using folder = Folder.of(sampleLogWithTail());
    let end = 0;
    for (const { offset, length } of await jsonOf(folder, "data/node1.log")) {
      expect(offset).toBe(end);
      end = offset + length;
    }
    expect(end).toBe(Bun.file(folder.file("node1.log")).size);
  });

  test("contains the key, value, index and term of a put", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const { stdout } = await inspect(folder, ["data/node1.log"]);
    expect(stdout).toMatch(
      /^\(entry \(offset \d+\) \(index 3\) \(term 1\).*\(put "color" "blue"\)/m,
    );
  });

  test("has the same first seven fields in every JSON line", async () => {
    using folder = Folder.of(sampleLogWithTail().recordPeer(2, 0xb2));
    const records = await jsonOf(folder, "data/node1.log");
    for (const record of records) {
      expect(Object.keys(record).slice(0, 7)).toEqual([
        "file",
        "offset",
        "length",
        "kind",
        "index",
        "term",
        "command",
      ]);
    }
    const kinds = new Set(records.map((record) => record.kind));
    expect([...kinds].sort()).toEqual(["batch-header", "entry", "header", "peer", "state"]);
    expect(records.at(-1)).toMatchObject({ kind: "peer", node: 2, incarnation: "0000000000b2" });
    expect(records.find((record) => record.index === 7)).toMatchObject({
      command: '(request (session 2) (sequence 5) (acknowledged 1) (cas "color" "red" "black"))',
      op: "cas",
      key: "color",
      expected: "red",
      value: "black",
    });
  });

  test("shows each of the messages that share a write", async () => {
    const key = "~boat-channel/news/";
    const joined = joinMessages([encodeUtf8("one"), encodeUtf8("two")]);
    using folder = Folder.of(
      new LogWriter()
        .enterTerm(1, 1)
        .write(["leader", register, { kind: "publish", key, ...joined }]),
    );
    const record = (await jsonOf(folder, "data/node1.log")).find(({ op }) => op === "publish");
    expect(record).toMatchObject({ key, messages: ["one", "two"] });
    expect(record.command).toContain(`(publish "${key}" "one" "two")`);
  });

  test("prints keys and values that are not UTF-8 as base64 in JSON and as hex in s-expressions", async () => {
    const bytes = new Uint8Array([0xff, 0x00, 0xfe]);
    const log = new LogWriter().enterTerm(1).write(["leader", register, put("\xff", bytes)]);
    using folder = Folder.of(log);
    const [entry] = await jsonOf(folder, "data/node1.log", "--kind", "put");
    expect(entry).toMatchObject({ key: { b64: "/w==" }, value: { b64: "/wD+" } });
    const { stdout } = await inspect(folder, ["data/node1.log", "--key", '#x"ff"']);
    expect(stdout).toContain('(put #x"ff" #x"ff00fe")');
  });

  test.each(["compact", "history"])("--kind accepts the operation %s", async (kind) => {
    using folder = Folder.of(new LogWriter().enterTerm(1).write(["leader", register]));
    expect((await inspect(folder, ["data/node1.log", "--kind", kind])).exit).toBe(0);
  });

  test("shows which earlier entries an entry replaces", async () => {
    const log = new LogWriter()
      .enterTerm(1)
      .write(["leader", register, put("a", "1"), put("a", "2")]);
    using folder = Folder.of(log.enterTerm(2).write(["leader"], 3));
    const replacing = (await jsonOf(folder, "data/node1.log")).filter((each) => each.replaces);
    expect(replacing).toHaveLength(1);
    expect(replacing[0]).toMatchObject({ index: 3, term: 2, replaces: { from: 3, to: 4 } });
  });

  test("includes replaced entries from earlier segments, even if only one file is listed", async () => {
    const log = new LogWriter(1, smallSegments).enterTerm(1).write(["leader", register]);
    while (log.disk.list().length === 1) log.write([put("k", "v".repeat(500))]);
    const before = log.last;
    using folder = Folder.of(log.enterTerm(2).write(["leader"], 3));
    const records = await jsonOf(folder, "data/node1.log");
    expect(records[0].previous.index).toBeLessThan(before);
    expect(records.at(-1)).toMatchObject({ index: 3, replaces: { from: 3, to: before } });
  });

  test("includes the file names if several files are listed", async () => {
    using folder = Folder.of(sampleLogWithTail(1), sampleLogWithTail(2));
    const { stdout } = await inspect(folder, ["data/node1.log", "data/node2.log"]);
    const named = lines(stdout).filter((line) => line.startsWith("(file "));
    expect(named).toEqual(['(file "data/node1.log")', '(file "data/node2.log")']);
    expect(lines(stdout)[0]).toBe(named[0]!);
  });

  test("shows the bytes of commands that this version cannot decode", async () => {
    const log = new LogWriter().enterTerm(1).write(["leader", { kind: "raw", bytes: "\x91\x63" }]);
    using folder = Folder.of(log);
    const [entry] = await jsonOf(folder, "data/node1.log", "--kind", "unreadable");
    expect(entry).toMatchObject({ index: 2, command: '(unreadable #x"9163")', op: "unreadable" });
    const state = await inspect(folder, ["data/node1.log", "--at", "2"]);
    expect(state.exit).toBe(6);
    expect(state.stderr).toContain("error[log-incompatible]");
  });
});

describe("filters", () => {
  const indexes = async (...words: string[]): Promise<number[]> => {
    using folder = Folder.of(sampleLogWithTail());
    return (await jsonOf(folder, "data/node1.log", ...words)).map((record) => record.index);
  };

  test("--from and --to are inclusive", async () => {
    expect(await indexes("--from", "3", "--to", "5")).toEqual([3, 4, 5, 5]);
    expect(await indexes("--from", "8")).toEqual([8]);
    expect(await indexes("--to", "1")).toEqual([1]);
  });

  test("--term selects the entries and the vote of a term", async () => {
    expect(await indexes("--term", "2")).toEqual([null as never, 5, 6, 7, 8]);
  });

  test("--kind selects by record kind, entry kind or command kind", async () => {
    expect(await indexes("--kind", "put")).toEqual([3, 4, 5, 6]);
    expect(await indexes("--kind", "noop,register")).toEqual([1, 2, 5]);
    expect(await indexes("--kind", "entry", "--term", "1")).toEqual([1, 2, 3, 4, 5]);
    expect(await indexes("--kind", "state")).toEqual([null as never, null as never]);
  });

  test("can be combined", async () => {
    expect(await indexes("--kind", "put", "--term", "1", "--from", "4")).toEqual([4, 5]);
    expect(await indexes("--key", "color", "--term", "2")).toEqual([6, 7]);
  });

  test("--from and --to also read the node's older segments", async () => {
    const log = segmentedLog();
    expect(log.disk.list().length).toBeGreaterThan(3);
    using folder = Folder.of(log);
    const found = await jsonOf(folder, "data/node1.log", "--from", "3", "--to", "3");
    expect(found).toHaveLength(1);
    expect(found[0].file).toMatch(/^data\/node1\.0+1\.log$/);
    const all = await jsonOf(folder, "data/node1.log", "--from", "1");
    expect(all.map((entry) => entry.index)).toEqual(Array.from({ length: 42 }, (_, at) => at + 1));
  });

  test("warn if the requested entries are older than the available segments", async () => {
    using folder = Folder.of(segmentedLog());
    const closed = [...new Bun.Glob("node1.0*.log").scanSync(folder.path)].sort();
    await Bun.file(folder.file(closed[0]!)).delete();
    const { stdout, stderr, exit } = await inspect(folder, ["data/node1.log", "--from", "1"]);
    expect(exit).toBe(0);
    const first = Number(/\(index (\d+)\)/.exec(stdout)?.[1]);
    expect(first).toBeGreaterThan(3);
    expect(stderr).toContain(`begins at entry ${first};`);
  });
});

describe("the history of a key", () => {
  test("shows each write with its reply, or the entry that replaced it", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const history = await jsonOf(folder, "data/node1.log", "--key", "color");
    expect(
      history.map(({ index, value, outcome, reply }) => [index, value, outcome, reply]),
    ).toEqual([
      [3, "blue", "committed", "(written (revision 2))"],
      [5, "lost", "replaced", undefined],
      [6, "green", "committed", "(written (revision 4))"],
      [7, "black", "unknown", undefined],
    ]);
    expect(history[1].replacedBy).toEqual({ index: 5, term: 2 });
  });

  test("shows that a write with a failed condition had no effect", async () => {
    using folder = Folder.of(sampleLogWithTail().advanceCommit());
    const history = await jsonOf(folder, "data/node1.log", "--key", "color");
    expect(history.at(-1)).toMatchObject({ op: "cas", reply: "(condition-failed (revision 4))" });
  });

  test("does not contain replies if the first entries are missing", async () => {
    using folder = Folder.of(segmentedLog());
    const closed = [...new Bun.Glob("node1.0*.log").scanSync(folder.path)].sort();
    await Bun.file(folder.file(closed[0]!)).delete();
    const history = await jsonOf(folder, "data/node1.log", "--key", "key1");
    expect(history.length).toBeGreaterThan(3);
    for (const { outcome, reply } of history) expect([outcome, reply]).toEqual(["committed", null]);
  });

  test("does not contain replies after a command that cannot be decoded", async () => {
    const log = new LogWriter().enterTerm(1).write(["leader", register, put("k", "1")]);
    log.write([{ kind: "raw", bytes: "\x91\x63" }, put("k", "2")]).advanceCommit();
    using folder = Folder.of(log);
    const history = await jsonOf(folder, "data/node1.log", "--key", "k");
    expect(history.map(({ index, reply }) => [index, reply])).toEqual([
      [3, "(written (revision 2))"],
      [5, null],
    ]);
  });

  test("is empty for an unknown key", async () => {
    using folder = Folder.of(sampleLogWithTail());
    expect(await jsonOf(folder, "data/node1.log", "--key", "colo")).toEqual([]);
  });
});

describe("the summary", () => {
  test("contains the log's identity and statistics", async () => {
    using folder = Folder.of(sampleLogWithTail().recordPeer(3, 0xb3).restart());
    const [summary] = await jsonOf(folder, "data/node1.log", "--summary");
    expect(summary).toMatchObject({
      node: 1,
      cluster: "0000000004d2",
      incarnation: "0000000000a1",
      openCount: 2,
      first: 1,
      last: { index: 8, term: 2 },
      replaced: 1,
      commit: 6,
      term: 2,
      votedFor: 2,
      terms: [
        { term: 1, entries: 4, votedFor: 1 },
        { term: 2, entries: 4, votedFor: 2 },
      ],
      members: { voters: [1, 2, 3], outgoing: [], learners: [] },
      peers: { "3": "0000000000b3" },
      store: { index: 6, keys: 2, sessions: 1 },
      problem: null,
    });
    const counts = Object.values(summary.records as Record<string, { bytes: number }>);
    const bytes = counts.reduce((sum, { bytes: each }) => sum + each, 0);
    expect(bytes).toBe(Bun.file(folder.file("node1.log")).size);
    expect(summary.records.entry.count).toBe(9);
  });

  test("covers all segments of the log, and is a single s-expression with --sexpr", async () => {
    using folder = Folder.of(segmentedLog());
    const [summary] = await jsonOf(folder, "data/node1.log", "--summary");
    expect(summary.files.length).toBeGreaterThan(3);
    expect(summary.store).toEqual({ index: 42, keys: 4, sessions: 1 });
    const { stdout } = await inspect(folder, ["data/node1.log", "--summary", "--sexpr"]);
    expect(parseSexp(stdout).kind).toBe("list");
    const text = await inspect(folder, ["data/node1.log", "--summary"]);
    expect(text.stdout).toContain("store     4 keys, 1 session at entry 42");
  });

  test("is printed once if all files of a node are passed", async () => {
    using folder = Folder.of(segmentedLog());
    const names = [...new Bun.Glob("node1*.log").scanSync(folder.path)].sort();
    const given = names.map((name) => `data/${name}`);
    expect(await jsonOf(folder, ...given, "--summary")).toHaveLength(1);
  });
});

describe("a closed pipe", () => {
  test("makes the command exit with 0 without printing the rest of the log", async () => {
    const log = new LogWriter().enterTerm(1).write(["leader", register]);
    log.write(Array.from({ length: 2000 }, (_, n) => put(`k${n}`, "v".repeat(100))));
    using folder = Folder.of(log);
    let written = 0;
    const closing = {
      write(bytes: string | Uint8Array): void {
        if (written > 0) throw Object.assign(new Error("broken pipe"), { code: "EPIPE" });
        written += bytes.length;
      },
      flush(): void {},
    };
    const exit = await runCommandLine(rootCommand, {
      argv: ["inspect", folder.file("node1.log")],
      environment: {},
      isStdinTerminal: false,
      stdout: { sink: closing, isTerminal: false },
      stderr: { sink: closing, isTerminal: false },
    });
    expect(exit).toBe(0);
    expect(written).toBeGreaterThan(0);
    expect(written).toBeLessThan(100_000);
  });
});
