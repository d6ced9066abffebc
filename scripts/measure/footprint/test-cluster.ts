/** Measures how long a test waits for `testCluster` on Node.js, in a new process each time. */
import { join } from "node:path";
import { buildLibrary, output, root, say } from "../../shared/programs.ts";
import { summary } from "../statistics.ts";
import { counted, number } from "../table.ts";
import { bounded, notMeasured, type Row } from "./row.ts";

const goals = { startMs: 50, putsMs: 1000 } as const;

/** Prints the milliseconds until the cluster is ready, and those of 1,000 puts during which two leaders fail. */
const program = `
  const { testCluster } = await import(process.argv[1]);
  const began = performance.now();
  const cluster = await testCluster({ nodes: 3 });
  const ready = performance.now();
  const boat = await cluster.connect();
  for (let put = 0; put < 1000; put++) {
    if (put === 300 || put === 600) cluster.restart(await cluster.killLeader());
    await boat.put("key-" + put, "value");
  }
  console.log(JSON.stringify({ startMs: ready - began, putsMs: performance.now() - ready }));
  cluster.close();`;

export async function testClusterRows(times: number): Promise<readonly Row[]> {
  const node = Bun.which("node");
  if (node === null) return [notMeasured("testCluster", "Node.js is not installed")];
  await buildLibrary();
  const path = join(root, "dist", "library", "testing.js");
  const runs: { readonly startMs: number; readonly putsMs: number }[] = [];
  while (runs.length < times)
    runs.push(JSON.parse(await output([node, "--input-type=module", "-e", program, path])));
  say(`testCluster: ${counted(times, "time")}`);
  const row = (what: string, figures: readonly number[], goalMs: number): Row => {
    const { median, min, max } = summary(figures);
    const range = `${number(min)} to ${number(max)}, ${counted(times, "time")}`;
    const shown = `median ${number(median)} ms (${range})`;
    return bounded(
      what,
      { value: median, shown },
      { value: goalMs, shown: `${number(goalMs)} ms` },
    );
  };
  return [
    row(
      "testCluster with three nodes, until it is ready",
      runs.map((run) => run.startMs),
      goals.startMs,
    ),
    row(
      "1,000 puts on it, with two leader failures",
      runs.map((run) => run.putsMs),
      goals.putsMs,
    ),
  ];
}
