/** `bun run measure micro`: times the cases of micro/. */

import { memoryUsage } from "bun:jsc";
import { writeFileSync } from "node:fs";
import { measure } from "mitata";
import { integer, parseCommandLine, text, toggle } from "../shared/command-line.ts";
import { machine, output, say, watchLoad } from "../shared/programs.ts";
import type { Bench, Case } from "./micro/case.ts";
import { codecCases } from "./micro/codec.ts";
import { journalCases } from "./micro/journal.ts";
import { raftCases } from "./micro/raft.ts";
import { storeCases } from "./micro/store.ts";
import { bytes, markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure micro",
  description: `Measures the parts of the request path separately, invariants included. The result is the median of the samples.
"allocated" is the mean growth of the process, without the samples in which it shrank: an order of magnitude.`,
  flags: {
    only: text("TEXT", "only the cases whose names contain this", ""),
    ms: integer("milliseconds for each case (default: 600)"),
    quick: toggle("100 ms for each case"),
    json: text("FILE", "also write the figures to this file"),
    /** Runs one case and prints JSON. */
    one: text("NAME", null),
  },
});

const warmupMs = 300;
const minMs = flags.ms ?? (flags.quick ? 100 : 600);

/** Per operation, in nanoseconds and bytes. */
type Figures = {
  readonly name: string;
  readonly medianNs: number;
  readonly p25Ns: number;
  readonly p99Ns: number;
  /** null if the memory shrank in every sample. */
  readonly allocatedBytes: number | null;
};

async function figuresOf({ name, times, make }: Case): Promise<Figures> {
  const bench = make();
  warmUp(bench);
  const { p25, p50, p99, heap } = await measure(prepared(bench), {
    min_cpu_time: minMs * 1e6,
    // Each run gets its own input, which is not prepared far ahead.
    batch_threshold: 0,
    gc: () => Bun.gc(true),
    heap: () => memoryUsage().current,
  });
  bench.close?.();
  return {
    ...{ name, medianNs: p50 / times, p25Ns: p25 / times, p99Ns: p99 / times },
    allocatedBytes: heap === undefined || Number.isNaN(heap.avg) ? null : heap.avg / times,
  };
}

/** Until the JIT compiler has optimized the code. */
function warmUp({ prepare, work }: Bench<unknown>): void {
  const until = performance.now() + warmupMs;
  while (performance.now() < until) work(prepare());
}

/**
 * Prepares the input before the clock starts. The type definitions of the library lack these
 * options.
 */
function prepared({
  prepare,
  work,
}: Bench<unknown>): () => Generator<() => unknown, void, undefined> {
  const computed = { 0: prepare, bench: (input: unknown) => work(input) };
  return function* () {
    yield computed as unknown as () => unknown;
  };
}

function table(all: readonly Figures[]): string {
  const rows = all.map(({ name, medianNs, p25Ns, p99Ns, allocatedBytes }) => [
    ...[name, number(medianNs), number(p25Ns), number(p99Ns)],
    allocatedBytes === null ? "-" : bytes(Math.round(allocatedBytes)),
  ]);
  return markdownTable(["what:", "median ns", "p25", "p99", "allocated"], rows);
}

/**
 * Each case runs in a process of its own: memory left by an earlier case would distort the result.
 */
async function figuresApart({ name }: Case): Promise<Figures> {
  const words = [process.execPath, import.meta.path, "--one", name, "--ms", `${minMs}`];
  const figures: Figures = JSON.parse(await output(words));
  say(`${name}: ${number(figures.medianNs)} ns`);
  return figures;
}

const cases = [...raftCases(), ...codecCases(), ...journalCases(), ...storeCases()];
const alone = cases.find(({ name }) => name === flags.one);
if (alone !== undefined) {
  process.stdout.write(`${JSON.stringify(await figuresOf(alone))}\n`);
  process.exit();
}
const loadSince = watchLoad();
const figures: Figures[] = [];
for (const one of cases) {
  if (one.name.includes(flags.only)) figures.push(await figuresApart(one));
}
process.stdout.write(`${table(figures)}\n\n${machine()}; ${minMs} ms a case; ${loadSince()}.\n`);
if (flags.json !== undefined) {
  writeFileSync(
    flags.json,
    `${JSON.stringify({ machine: machine(), elsewhere: loadSince(), figures }, null, 2)}\n`,
  );
}
