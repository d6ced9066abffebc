/**
 * `bun run measure embedded`: measures an embedded node's call performance, the duration of `open`,
 * and its memory use while idle.
 */
import { join } from "node:path";
import { createApplication, findRuntimes, packLibrary } from "../shared/application.ts";
import { integer, parseCommandLine, pattern } from "../shared/command-line.ts";
import { machine, outputOf, say, watchLoad } from "../shared/programs.ts";
import type { CallFigures, Comparison } from "./bench/embedded-load.ts";
import { formatRatio } from "./bench/results.ts";
import { median, summary } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure embedded",
  description: `Measures the packed library on Node.js and on Bun. "calls": puts in turns with SQLite, which syncs each commit, and gets
in turns with a bare round trip to a thread. "start": opens empty folders, each in a new process. The memory is the resident
size after an idle time, less that of a process that only waits. On Linux, "private" leaves out the pages of the
runtime's executable, which all its processes share.`,
  flags: {
    only: pattern("only the parts whose names match: calls, start"),
    turns: integer("turns of each load, and processes of each runtime", { default: 5 }),
    "turn-ms": integer("length of a turn of calls", { default: 1000 }),
    "idle-ms": integer("time before the memory is read", { default: 3000 }),
  },
});

const report = `
  await new Promise((resolve) => setTimeout(resolve, ${flags["idle-ms"]}));
  const resident = process.memoryUsage.rss() / 2 ** 20;
  const status = await (await import("node:fs/promises")).readFile("/proc/self/status", "utf8").catch(() => "");
  console.log(JSON.stringify({ ...times, resident, private: /RssAnon:\\s*(\\d+)/.exec(status)?.[1] / 1024 }));`;

const loadSource = await Bun.file(join(import.meta.dir, "bench", "embedded-load.ts")).text();

const programs = {
  "calls.mjs": new Bun.Transpiler({ loader: "ts" }).transformSync(loadSource),
  "bare.mjs": `const times = {}; ${report}`,
  "open.mjs": `
    const times = {};
    const timed = async (name, work) => {
      const startedAt = performance.now();
      const result = await work();
      times[name] = performance.now() - startedAt;
      return result;
    };
    const { open } = await timed("import", () => import("rusty-boat/embedded"));
    const boat = await timed("open", () => open({ data: \`state-\${process.pid}\` }));
    await timed("put", () => boat.put("key", "value"));
    ${report}
    await boat.dispose();`,
};

type Sample = Readonly<Record<"import" | "open" | "put" | "resident" | "private", number>>;

const folder = await createApplication(await packLibrary(), programs);

async function resultOf<Result>(...words: readonly string[]): Promise<Result> {
  const child = Bun.spawn([...words], {
    cwd: folder,
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  });
  return JSON.parse(await outputOf(child, words));
}

const runtimes = await findRuntimes();

function cellsOf({ load, other, turns }: Comparison): readonly string[] {
  const medianOf = (side: "own" | "theirs", field: keyof CallFigures): string =>
    number(median(turns.map((turn) => turn[side][field] ?? Number.NaN)));
  const own = (["perSecond", "p50Us", "p99Us", "processorUs", "wakeUps"] as const).map((field) =>
    medianOf("own", field),
  );
  const ratio = summary(turns.map((turn) => turn.own.perSecond / turn.theirs.perSecond));
  const range = `${formatRatio(ratio.min)} to ${formatRatio(ratio.max)}`;
  return [
    load,
    ...own,
    other,
    medianOf("theirs", "perSecond"),
    `${formatRatio(ratio.median)} (${range})`,
  ];
}

async function measureCalls(): Promise<string> {
  const rows: string[][] = [];
  for (const { name, path } of runtimes) {
    say(`${name}: calls`);
    const lengths = [`${flags.turns}`, `${flags["turn-ms"]}`];
    const comparisons = await resultOf<Comparison[]>(path, "calls.mjs", ...lengths);
    rows.push(...comparisons.map((comparison) => [name, ...cellsOf(comparison)]));
  }
  const own = ["calls/s", "p50 µs", "p99 µs", "processor µs", "wake-ups"];
  return markdownTable(["medians:", "load:", ...own, "beside:", "calls/s", "ratio:"], rows);
}

async function measureStart(): Promise<string> {
  const rows: string[][] = [];
  for (const { name, path } of runtimes) {
    const bare = await resultOf<Sample>(path, "bare.mjs");
    const samples: Sample[] = [];
    for (let turn = 1; turn <= flags.turns; turn++) {
      say(`${name}: turn ${turn} of ${flags.turns}`);
      samples.push(await resultOf(path, "open.mjs"));
    }
    const cell = (field: keyof Sample): string =>
      number(median(samples.map((one) => one[field])) - (bare[field] ?? 0));
    rows.push([name, ...(["import", "open", "put", "resident", "private"] as const).map(cell)]);
  }
  const header = ["medians", "import ms", "open ms", "first put ms", "added MiB", "private MiB"];
  return markdownTable(header, rows);
}

const loadAverage = watchLoad();
for (const [part, measure] of Object.entries({ calls: measureCalls, start: measureStart }))
  if (flags.only.test(part)) process.stdout.write(`${await measure()}\n\n`);
process.stdout.write(`${machine()}, ${loadAverage()}\n`);
