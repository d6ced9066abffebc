/** `bun run measure embedded`: the time of `open`, and the memory of an idle embedded node. */
import { createApplication, findRuntimes, packLibrary } from "../shared/application.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { machine, outputOf, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure embedded",
  description: `Opens empty folders with the packed library, each in a new process, on Node.js and on Bun. The memory is the resident
size after an idle time, less that of a process that only waits. On Linux, "private" leaves out the pages of the
runtime's executable, which all its processes share.`,
  flags: {
    turns: integer("processes of each runtime", { default: 5 }),
    "idle-ms": integer("time before the memory is read", { default: 3000 }),
  },
});

const report = `
  await new Promise((resolve) => setTimeout(resolve, ${flags["idle-ms"]}));
  const resident = process.memoryUsage.rss() / 2 ** 20;
  const status = await (await import("node:fs/promises")).readFile("/proc/self/status", "utf8").catch(() => "");
  console.log(JSON.stringify({ ...times, resident, private: /RssAnon:\\s*(\\d+)/.exec(status)?.[1] / 1024 }));`;

const programs = {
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

async function sample(runtime: string, program: keyof typeof programs): Promise<Sample> {
  const words = [runtime, program];
  const child = Bun.spawn(words, { cwd: folder, stdin: "ignore", stdout: "pipe", stderr: "pipe" });
  return JSON.parse(await outputOf(child, words));
}

const loadAverage = watchLoad();
const rows: string[][] = [];
for (const { name, path } of await findRuntimes()) {
  const bare = await sample(path, "bare.mjs");
  const samples: Sample[] = [];
  for (let turn = 1; turn <= flags.turns; turn++) {
    say(`${name}: turn ${turn} of ${flags.turns}`);
    samples.push(await sample(path, "open.mjs"));
  }
  const cell = (field: keyof Sample): string =>
    number(median(samples.map((one) => one[field])) - (bare[field] ?? 0));
  rows.push([name, ...(["import", "open", "put", "resident", "private"] as const).map(cell)]);
}
const header = ["medians", "import ms", "open ms", "first put ms", "added MiB", "private MiB"];
process.stdout.write(`${markdownTable(header, rows)}\n\n${machine()}, ${loadAverage()}\n`);
