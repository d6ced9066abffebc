/** `bun run verify recipes`: the recipes of the library in the simulator (recipes/world.ts), on many seeds. */

import { integer, parseCommandLine, toggle } from "../shared/command-line.ts";
import { say } from "../shared/programs.ts";
import { runRecipes } from "./recipes/world.ts";

const { flags } = parseCommandLine({
  name: "verify recipes",
  description: `Runs transactions, queues, mirrors and rate limits on simulated clusters with faults, and checks them against the
committed log. Exit code 1: a seed fails.`,
  flags: {
    first: integer("first seed (default: a random one)"),
    seeds: integer("number of seeds", { default: 200 }),
    bail: toggle("stop at the first seed that fails"),
  },
});

const first = flags.first ?? 1 + Math.floor(Math.random() * 2 ** 30);
say(`${flags.seeds} seeds from ${first} on`);
const totals: Record<string, number> = {};
let failures = 0;
for (let seed = first; seed < first + flags.seeds; seed++) {
  const { failure, counts } = runRecipes(seed);
  for (const [name, count] of Object.entries(counts)) totals[name] = (totals[name] ?? 0) + count;
  if ((seed - first) % 50 === 49) say(`${seed - first + 1} of ${flags.seeds} seeds`);
  if (failure === null) continue;
  failures += 1;
  process.stdout.write(
    `seed ${seed}: ${failure.invariant}: ${failure.description}\n${failure.stack}`,
  );
  if (flags.bail) process.exit(1);
}
const counted = Object.entries(totals).map(([name, count]) => `${name} ${count}`);
process.stdout.write(
  `${counted.join(", ")}\n${failures} of ${flags.seeds} seeds from ${first} on failed\n`,
);
const untested = Object.keys(totals).filter((name) => totals[name] === 0);
const isCovered = flags.seeds < 100 || untested.length === 0;
if (!isCovered) process.stdout.write(`never happened: ${untested.join(", ")}\n`);
process.exit(failures === 0 && isCovered ? 0 : 1);
