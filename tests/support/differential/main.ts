/**
 * `bun run verify differential`: checks that programs written for the last release produce the
 * same results with this checkout.
 */
import { choice, integer, parseCommandLine } from "../../../scripts/shared/command-line.ts";
import { lastRelease } from "../../../scripts/shared/releases.ts";
import { compareWithRelease, kinds } from "./compare.ts";

const { flags } = parseCommandLine({
  name: "verify differential",
  description: `Runs the public suite, examples, type tests, random programs and unusual arguments against the last release and this checkout,
and compares the results. Exit code 1: a difference is neither marked in the suite nor listed in tests/support/differential/accepted.ts.`,
  flags: {
    first: integer("first seed (default: a random one)"),
    seeds: integer("number of seeds", { default: 100 }),
    only: choice(kinds, "run one kind of probe"),
  },
});

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const first = flags.first ?? 1 + Math.floor(Math.random() * 1e9);
print(`${lastRelease} against this checkout, ${flags.seeds} seeds from ${first} on`);

const { counts, accepted, breaks } = await compareWithRelease({
  seeds: Array.from({ length: flags.seeds }, (_, at) => first + at),
  kinds: flags.only === undefined ? kinds : [flags.only],
});
for (const text of breaks) print(`BREAK ${text}`);
for (const [{ step }, texts] of accepted) print(`accepted, ${texts.length} times: ${step}`);
const compared = Object.entries(counts).map(([kind, count]) => `${kind} ${count}`);
print(`${breaks.length} breaks; probes that ${lastRelease} accepts: ${compared.join(", ")}`);
process.exit(breaks.length === 0 ? 0 : 1);
