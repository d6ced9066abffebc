/**
 * Tests the human-readable views of `inspect`: the brief log, several logs side by side, and
 * indented records.
 */
import { describe, expect, test } from "bun:test";
import { stripVTControlCharacters } from "node:util";
import { toBinaryString } from "../../../src/base/bytes.ts";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { openLogs } from "../../../src/cli/commands/inspect/log-files.ts";
import { LogStream } from "../../../src/cli/commands/inspect/log-reader.ts";
import { chooseColors } from "../../../src/cli/output/output.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { parseOperation } from "../../../src/operations/sexpr.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import {
  type Body,
  Folder,
  inspect,
  LogWriter,
  lines,
  put,
  register,
  sampleLog,
  sampleLogWithTail,
  segmentedLog,
} from "./inspect-support.ts";

const terminal = { stdout: "terminal", environment: { NO_COLOR: "1" } } as const;
const colors = chooseColors({ isTerminal: true, isForced: true, environment: {} });

function operation(text: string): Body {
  const parsed = parseOperation(parseSexp(text));
  if (parsed.kind !== "parsed") throw new Error(parsed.problem);
  return parsed.operation;
}

const raw = (command: Parameters<typeof encodeCommand>[0]): Body => ({
  kind: "raw",
  bytes: toBinaryString(encodeCommand(command)),
});

const time = (text: string): Body => raw({ kind: "time", unixMs: Date.parse(text), doubtMs: 0 });

const committed = (bodies: readonly Body[], node = 1): LogWriter =>
  new LogWriter(node).enterTerm(1, 1).write(bodies).advanceCommit();

/**
 * Runs `inspect --brief` and returns its output without the first expression, which lists the
 * files.
 */
async function brief(logs: readonly LogWriter[], ...words: readonly string[]): Promise<string> {
  using folder = Folder.of(...logs);
  const files = logs.map(({ node }) => `data/node${node}.log`);
  const { stdout } = await inspect(folder, [...files, "--brief", ...words]);
  return stdout.slice(Math.max(0, stdout.search(/(?<=\n)(\(| {2}\(\d)/)));
}

describe("view selection", () => {
  const first = async (words: readonly string[], stdout: "terminal" | "pipe") => {
    using folder = Folder.of(sampleLog());
    const result = await inspect(folder, ["data/node1.log", ...words], { ...terminal, stdout });
    return result.exit === 0 ? /^\S*/.exec(result.stdout)![0].slice(0, 7) : result.exit;
  };

  test.each([
    [[], "terminal", "(log"],
    [[], "pipe", "(header"],
    [["--brief"], "pipe", "(log"],
    [["--records"], "terminal", "(header"],
    [["--sexpr"], "terminal", "(header"],
    [["--json"], "terminal", '{"file"'],
    [["--kind", "put,header"], "terminal", "(header"],
    [["--kind", "put"], "terminal", "(log"],
    [["--brief", "--records"], "pipe", 2],
    [["--brief", "--json"], "pipe", 2],
    [["--brief", "--kind", "peer"], "pipe", 2],
    [["--brief", "--verify"], "pipe", 2],
  ] as const)(
    "the flags %j on a %s select the expected view or exit code: %s",
    async (words, stdout, expected) => {
      expect(await first(words, stdout)).toBe(expected);
    },
  );

  test.each([[["--records"]], [["--at", "6"]]])(
    "the output of %j is indented on a terminal and has the same values as in a pipe",
    async (words) => {
      using folder = Folder.of(sampleLogWithTail());
      const all = ["data/node1.log", ...words];
      const indented = (await inspect(folder, all, { stdout: "terminal" })).stdout;
      const plain = stripVTControlCharacters(indented);
      const piped = (await inspect(folder, all)).stdout;
      expect(indented).toContain(colors.green('"color"'));
      expect(Math.max(...lines(plain).map((line) => line.length))).toBeLessThanOrEqual(80);
      expect(formatSexp(parseSexp(`(${plain})`))).toBe(formatSexp(parseSexp(`(${piped})`)));
      const sexpr = [...all, "--sexpr"];
      expect(await inspect(folder, sexpr, { stdout: "terminal" })).toEqual(
        await inspect(folder, sexpr),
      );
    },
  );
});

describe("the brief log", () => {
  test("shows terms, votes and each entry's outcome in file order", async () => {
    const log = new LogWriter()
      .enterTerm(1)
      .enterTerm(1, 2)
      .write(["leader", register, put("a", "1"), put("a", "2")])
      .enterTerm(2)
      .write(["leader", register], 4)
      .advanceCommit(4)
      .enterTerm(3, 1);
    expect(await brief([log])).toBe(`(term 1 (voted-for 2))
  (1 t1              (noop)) ; a new leader's first entry
  (2 t1              (register)) ; a client opens a session
  (3 t1      +1.003s (put "a" "1"))
  (4 t1      +1.004s (put "a" "2") replaced)
(term 2 (voted-for none))
  (4 t2              (noop))
  (5 t2              (register) uncommitted)
(term 3 (voted-for 1))
(committed 4)
`);
  });

  test("shows the wall-clock time, and the date whenever it changes", async () => {
    const log = committed([time("2030-01-01T23:59:59.998Z"), put("a", "1"), put("a", "2")]);
    expect(await brief([log])).toBe(`(term 1 (voted-for 1))
  ; 2030-01-01, UTC
  (1 t1 23:59:59.998 (time)) ; the leader's wall-clock time
  (2 t1 23:59:59.999 (put "a" "1"))
  ; 2030-01-02, UTC
  (3 t1 00:00:00.000 (put "a" "2"))
(committed 3)
`);
  });

  test("dims routine entries and colors entries that are not committed", async () => {
    const text = await brief([sampleLogWithTail()], "--color");
    expect(text).toContain(colors.dim("  (5 t2              (noop))"));
    expect(text).toContain(colors.red('  (5 t1      +1.005s (put "color" "lost") replaced)'));
    expect(text).toContain(colors.magenta('  (8 t2      +1.008s (delete "shape") uncommitted)'));
    expect(text).toContain(`${colors.cyan("put")} ${colors.green('"shape"')}`);
  });

  test.each([
    [
      ["--from", "6", "--to", "7"],
      ["(6 t2", "(7 t2"],
    ],
    [
      ["--term", "2", "--kind", "state,noop"],
      ["(term 2", "(5 t2"],
    ],
    [
      ["--key", "shape"],
      ["(4 t1", "(8 t2"],
    ],
  ])("applies the filter %j", async (words, expected) => {
    using folder = Folder.of(sampleLogWithTail());
    const { stdout } = await inspect(folder, ["data/node1.log", "--brief", ...words]);
    expect(stdout.match(/\((\d+ t|term )\d+/g)).toEqual(expected as never);
  });

  test("shows where a later segment begins, and shows snapshots", async () => {
    const log = segmentedLog().snapshot();
    expect(await brief([log])).toMatch(
      /^\(begins-after \d+ t1\) ; --from 1 also reads older files\n\(term 1 \(voted-for 1\)\)\n.*\(snapshot 42 t1\) ; saves the state up to this entry\n\(committed 42\)\n/s,
    );
  });

  test("combines several segments of one node into one log", async () => {
    const log = segmentedLog();
    using folder = Folder.of(log);
    const files = log.disk.list().map((name) => `data/${name}`);
    const { stdout } = await inspect(folder, [...files, "--brief"]);
    expect(stdout.match(/^ {2}\(\d+ t1/gm)).toHaveLength(42);
    expect(stdout.match(/^\(\w+/gm)).toEqual(["(log", "(term", "(committed"]);
  });

  test("stops before the damage in a damaged file and prints the error", async () => {
    const log = sampleLogWithTail();
    if (log.disk instanceof SimDisk) log.disk.flipBit("node1.log", 8 * 932);
    using folder = Folder.of(log);
    const { stdout, stderr, exit } = await inspect(folder, ["data/node1.log", "--brief"]);
    expect(stdout).toEndWith("  (5 t2              (noop) uncommitted)\n(committed 4)\n");
    expect([exit, stderr]).toEqual([6, expect.stringContaining("is damaged at byte 912")]);
  });
});

test("the first record is available before the rest of the log has been read", () => {
  using folder = Folder.of(segmentedLog());
  const [log] = openLogs([folder.file("node1.log")], "log");
  const read = new Set<string>();
  const files = log!.files.map((file) => {
    const source = {
      size: file.source.size,
      read: (offset: number, length: number) => {
        read.add(file.name);
        return file.source.read(offset, length);
      },
    };
    return { ...file, source };
  });
  const stream = new LogStream({ ...log!, files });
  const records = stream.records();
  expect(records.next().value?.located.record.kind).toBe("header");
  expect([...read]).toEqual([files[0]!.name]);
  const rest = [...records];
  expect(rest).toHaveLength(stream.scan.result.recordCount - 1);
  expect(stream.scan.last.index).toBe(42 as never);
  log!.close();
});

describe("long commands", () => {
  const briefOf = (text: string): Promise<string> =>
    brief([committed([register, operation(text)])], "--from", "2");

  test("a value is truncated to the line width, with a hint on how to see all of it", async () => {
    const fits = put("k", "x".repeat(46));
    expect(await brief([committed([fits, put("k", "x".repeat(47)), fits])])).toBe(
      `(term 1 (voted-for 1))
  (1 t1      +1.001s (put "k" "${"x".repeat(46)}"))
  (2 t1      +1.002s (put "k" "${"x".repeat(45)}"…))
  (3 t1      +1.003s (put "k" "${"x".repeat(46)}"))
(committed 3)
; … marks truncated text. To see a whole entry: --records --from 2 --to 2
`,
    );
  });

  test("a transaction is indented and shows at most 8 steps", async () => {
    const steps = Array.from({ length: 9 }, (_, at) => `(put "k${at}" "v")`);
    const text = `(if (and (exists "${"k".repeat(40)}")) (do ${steps.join(" ")}))`;
    expect(await briefOf(text)).toContain(`  (2 t1      +1.002s
    (if (exists "${"k".repeat(33)}"…)
        (do ${steps.slice(0, 8).join("\n            ")}
            …)))
`);
  });

  const queue = "queue/mail/:";
  const take = (from: string, limit: number): string =>
    `(do (take "${queue}${from}/" "${queue}clock" "${queue}running/" (limit ${limit})))`;

  test.each([
    ['(put "lock/a/b/0614f716849b" "me" (ttl 9000))', 'requests the lock "a/b"'],
    ['(put "elect/a/0614f716849b" "me")', 'requests the leadership of "a"'],
    ['(put "semaphore/a/0614f716849b" "me")', 'requests the semaphore "a"'],
    ['(put "lock/a/other" "me")', null],
    ['(delete "lock/a/0614f716849b")', null],
    [`(do (put "${queue}signal" "") (put "${queue}waiting/1" "{}"))`, "queue mail: adds a job"],
    [`(do (schedule "${queue}waiting_ranked/" "${queue}clock" "{}"))`, "queue mail: adds a job"],
    [`(delete "${queue}waiting_grouped/1")`, "queue mail: removes a waiting job"],
    [take("waiting", 1), "queue mail: a worker requests jobs"],
    [take("waiting", 0), "queue mail: upkeep"],
    [take("running", 1), "queue mail: upkeep"],
    [`(if (absent "a") (do) (delete "${queue}running/1"))`, "queue mail: finishes or renews a run"],
    [`(put "${queue}running/1" "")`, "queue mail: upkeep"],
    [`(do (get "${queue}waiting/1"))`, "queue mail: upkeep"],
    [`(put "${queue}repeat/n" "")`, "queue mail: writes a schedule"],
    [`(delete "${queue}repeat/n")`, "queue mail: removes a schedule"],
    [`(put "${queue}waiting/!paused" "")`, "queue mail: pause"],
    [`(delete "${queue}waiting/!paused")`, "queue mail: resume"],
  ])("%s is explained as: %s", async (text, purpose) => {
    const [line = ""] = lines(await briefOf(text));
    expect(line.split(" ; ")[1] ?? null).toBe(purpose);
    expect(line.length).toBeLessThanOrEqual(80);
  });

  test("a queue's upkeep transaction is collapsed to one line", async () => {
    expect(await briefOf(take("running", 1))).toContain(
      "  (2 t1              (do …)) ; queue mail: upkeep\n(committed 2)\n",
    );
  });
});

describe("the side-by-side view", () => {
  test("shows where the logs agree, lag and differ", async () => {
    const cutOff = new LogWriter(3)
      .enterTerm(1, 1)
      .write(["leader", register, put("color", "blue"), put("shape", "round")])
      .advanceCommit()
      .write([put("color", "lost")]);
    expect(await brief([sampleLogWithTail(1), sampleLog(2), cutOff], "--from", "4")).toBe(
      `(node      1   2   3)
(4         t1  t1  t1  (put "shape" "round"))
(5         t1x t1x t1? (put "color" "lost"))
(5         t2  t2  -   (noop))
(6         t2  t2  -   (put "color" "green"))
(7         t2? -   -   (cas "color" "red" "black"))
(8         t2? -   -   (delete "shape"))
(committed 6   6   4)
(term      2   2   1)
(voted-for 2   2   1)
; t1 committed, of term 1   t1? uncommitted   t1x replaced   - not in this log
`,
    );
  });

  test("shows replaced entries beyond the end of all logs", async () => {
    const log = (node: number): LogWriter =>
      new LogWriter(node)
        .enterTerm(1)
        .write(["leader", register, register])
        .enterTerm(2)
        .write(["leader"], 1);
    expect(lines(await brief([log(1), log(2)])).slice(1, 5)).toEqual([
      "(1         t1x t1x (noop))",
      "(1         t2? t2? (noop))",
      "(2         t1x t1x (register))",
      "(3         t1x t1x (register))",
    ]);
  });

  test("marks conflicts that Raft should make impossible", async () => {
    const other = new LogWriter(3).enterTerm(2).write(["leader"]).advanceCommit();
    const uncommitted = new LogWriter(2).enterTerm(1).write([put("k", "2")]);
    const rows = async (...logs: LogWriter[]) => lines(await brief(logs)).slice(1, 3);
    expect(await rows(committed([put("k", "1")]), uncommitted)).toEqual([
      '(1         t1  -   (put "k" "1") conflict)',
      '(1         -   t1? (put "k" "2") conflict)',
    ]);
    expect(await rows(committed(["leader"]), other)).toEqual([
      "(1         t1  -   (noop) conflict)",
      "(1         -   t2  (noop) conflict)",
    ]);
  });

  test("distinguishes a compacted entry from a missing one", async () => {
    const log = segmentedLog().snapshot();
    const text = await brief([log, committed(["leader"], 2)]);
    expect(text).toContain("(1         ~   t1  (noop))\n");
    expect(text).toMatch(/^\(42 {8}t1 {2}- {3}\(put "key3" "v+"…\)\)$/m);
    expect(text).toEndWith(
      "~ in a snapshot\n; … marks truncated text. To see a whole entry: --records --from 42 --to 42\n",
    );
    expect(Math.max(...lines(text).map((line) => line.length))).toBe(80);
  });

  test("repeats the heading when its columns get wider", async () => {
    const log = (node: number): LogWriter =>
      committed(["leader"], node).enterTerm(10).write(["leader"]);
    expect(lines(await brief([log(1), log(2)])).slice(0, 5)).toEqual([
      "(node      1   2)",
      "(1         t1  t1  (noop))",
      "(node      1    2)",
      "(2         t10? t10? (noop))",
      "(committed 1    1)",
    ]);
  });

  test("reports that the clusters differ, and fails after the table if a log is damaged", async () => {
    const damaged = sampleLogWithTail(1);
    if (damaged.disk instanceof SimDisk) damaged.disk.flipBit("node1.log", 8 * 932);
    using folder = Folder.of(damaged, new LogWriter(2, { cluster: 7 }));
    const result = await inspect(folder, ["data/node1.log", "data/node2.log", "--brief"]);
    expect(result.stdout).toContain("\n; the clusters differ\n");
    expect(result.stdout).toContain("(committed 4   0)\n(term      2   0)\n(voted-for 2   -)\n");
    expect([result.exit, result.stderr]).toEqual([6, expect.stringContaining("log-damaged")]);
  });
});
