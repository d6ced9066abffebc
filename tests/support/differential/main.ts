/**
 * `bun run verify differential`: checks that programs written for one release produce the same
 * results on a later release.
 */
import { choice, integer, parseCommandLine } from "../../../scripts/shared/command-line.ts";
import { releaseNames } from "../../../scripts/shared/releases.ts";
import { compareReleases, kinds } from "./compare.ts";

const { flags } = parseCommandLine({
  name: "verify differential",
  description: `Runs the public suite, examples, type tests, random programs and unusual arguments against a release and against a later one,
and compares the results. Exit code 1: a difference is neither marked in the suite nor listed in tests/support/differential/accepted.ts.`,
  flags: {
    old: choice(releaseNames, "the earlier release (default: the last one)"),
    new: choice(releaseNames, "the later release (default: this checkout)"),
    first: integer("first seed (default: a random one)"),
    seeds: integer("number of seeds", { default: 100 }),
    only: choice(kinds, "run one kind of probe"),
  },
});

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const first = flags.first ?? 1 + Math.floor(Math.random() * 1e9);
const old = flags.old ?? releaseNames.at(-1)!;
print(`${old} against ${flags.new ?? "this checkout"}, ${flags.seeds} seeds from ${first} on`);

const { counts, accepted, breaks } = await compareReleases({
  old,
  new: flags.new ?? null,
  seeds: Array.from({ length: flags.seeds }, (_, at) => first + at),
  kinds: flags.only === undefined ? kinds : [flags.only],
});
for (const text of breaks) print(`BREAK ${text}`);
for (const [{ reason }, texts] of accepted) print(`accepted, ${texts.length} times: ${reason}`);
const compared = Object.entries(counts).map(([kind, count]) => `${kind} ${count}`);
print(`${breaks.length} breaks; probes that ${old} accepts: ${compared.join(", ")}`);
process.exit(breaks.length === 0 ? 0 : 1);
