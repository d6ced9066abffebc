/**
 * Implements `bun run verify fuzz`. The targets take turns, and each runs in a child process that
 * writes its current seed to a file. This lets the run report the failing seed and continue even if
 * a parser hangs or runs out of memory.
 */
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { integer, parseCommandLine, text, toggle } from "../../../scripts/shared/command-line.ts";
import { stopAtExit } from "../../../scripts/shared/programs.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { replayCommand, runSeed, type Target } from "./target.ts";
import { commands } from "./targets/commands.ts";
import { hpack, http2, requests } from "./targets/etcd.ts";
import { backup, journal, snapshot } from "./targets/files.ts";
import { messagepack, messages } from "./targets/messages.ts";
import { imports, prompt, sexpr } from "./targets/text.ts";
import { datagrams, streams } from "./targets/transport.ts";

const all = [
  hpack,
  http2,
  requests,
  datagrams,
  streams,
  messagepack,
  messages,
  commands,
  sexpr,
  prompt,
  imports,
  journal,
  snapshot,
  backup,
];

const { flags, operands, usageError } = parseCommandLine({
  name: "verify fuzz",
  description: `Gives generated and damaged inputs to the parsers. Each input must give a value or a typed refusal, in bounded
processor time and memory. The run continues after a failure. Exit code 1: an input fails.`,
  operands: { placeholder: "[TARGET…]", choices: all.map(({ name }) => name) },
  flags: {
    seconds: integer("duration of the run, for all targets together", { default: 60 }),
    first: integer("first seed (default: a random one)"),
    seed: integer("run only this seed of one target, and print its input"),
    situations: toggle("print how often the inputs have reached each kind of value and of refusal"),
    child: text("FILE", null),
  },
});
const targets = operands.length === 0 ? all : all.filter(({ name }) => operands.includes(name));

const turnSecondsMax = 20;
/** A child process is killed if it is stuck on the same seed for this long. */
const stuckMs = 60_000;

type Report =
  | { readonly seed: number; readonly failure: string }
  | { readonly situations: Record<string, number> };

const print = (line: string): void => void writeSync(1, `${line}\n`);

async function replay(target: Target, seed: number): Promise<void> {
  for (const part of target.generate(seededRandom(seed)).input.slice(0, 100)) {
    const shown =
      typeof part === "string" ? JSON.stringify(part.slice(0, 400)) : part.subarray(0, 200).toHex();
    print(`${shown}${part.length > 200 ? ` (length ${part.length})` : ""}`);
  }
  const failure = await runSeed(target, seed, () => {});
  print(failure ?? "passed");
  process.exit(failure === null ? 0 : 1);
}

async function runChild(target: Target, file: string): Promise<void> {
  const descriptor = openSync(file, "r+");
  const situations: Record<string, number> = {};
  const report = (one: Report): void => print(JSON.stringify(one));
  const end = performance.now() + 1000 * flags.seconds;
  for (let seed = flags.first!; performance.now() < end; seed++) {
    writeSync(descriptor, `${seed}`, 0);
    const failure = await runSeed(target, seed, (name) => {
      situations[name] = (situations[name] ?? 0) + 1;
    });
    if (failure !== null) report({ seed, failure });
  }
  report({ situations });
  process.exit(0);
}

type Total = {
  inputs: number;
  seconds: number;
  failures: number;
  readonly situations: Record<string, number>;
};

/**
 * The failures printed so far, with digits removed, so that failures that differ only in their
 * numbers are printed once.
 */
const printed = new Set<string>();

async function runTurn(
  { name }: Target,
  total: Total,
  turn: { first: number; seconds: number; file: string },
): Promise<void> {
  const { first, seconds, file } = turn;
  const fail = (seed: number, failure: string): void => {
    total.failures += 1;
    const kind = `${name} ${failure.split("\n")[0]!.replaceAll(/\d+/g, "").slice(0, 100)}`;
    if (!printed.has(kind))
      print(`FAILED: ${replayCommand(name, seed)}\n${failure.slice(0, 4000)}\n`);
    printed.add(kind);
  };
  writeFileSync(file, `${first}`);
  const currentSeed = (): number => Number(readFileSync(file, "utf8"));
  const args = [name, "--child", file, "--first", `${first}`, "--seconds", `${seconds}`];
  const child = Bun.spawn([process.execPath, import.meta.path, ...args], { stderr: "inherit" });
  stopAtExit(() => child.kill("SIGKILL"));
  let lastSeed = 0;
  const watchdog = setInterval(() => {
    if (currentSeed() === lastSeed) child.kill("SIGKILL");
    lastSeed = currentSeed();
  }, stuckMs);
  const [output, exitCode] = await Promise.all([child.stdout.text(), child.exited]);
  clearInterval(watchdog);
  for (const line of output.split("\n").slice(0, -1)) {
    const report: Report = JSON.parse(line);
    if ("failure" in report) fail(report.seed, report.failure);
    else
      for (const [situation, count] of Object.entries(report.situations))
        total.situations[situation] = (total.situations[situation] ?? 0) + count;
  }
  if (exitCode !== 0)
    fail(currentSeed(), `the process is stuck or has crashed (${child.signalCode ?? exitCode})`);
  total.inputs += currentSeed() + 1 - first;
  total.seconds += Number(child.resourceUsage()!.cpuTime.total) / 1e6;
}

async function runAll(): Promise<void> {
  const first = flags.first ?? 1 + Math.floor(Math.random() * 2 ** 40);
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-fuzz-"));
  stopAtExit(() => rmSync(folder, { recursive: true }));
  const totals = targets.map((): Total => ({ inputs: 0, seconds: 0, failures: 0, situations: {} }));
  const rounds = Math.ceil(flags.seconds / targets.length / turnSecondsMax);
  const seconds = Math.ceil(flags.seconds / targets.length / rounds);
  print(`seeds from ${first} on`);
  for (let round = 1; round <= rounds; round++) {
    for (const [at, target] of targets.entries())
      await runTurn(target, totals[at]!, {
        first: first + totals[at]!.inputs,
        seconds,
        file: join(folder, "seed"),
      });
    print(
      `after round ${round} of ${rounds}:\n${"target".padEnd(14)}     inputs  processor s  failures`,
    );
    for (const [at, { inputs, seconds, failures, situations }] of totals.entries()) {
      print(
        `${targets[at]!.name.padEnd(14)}${`${inputs}`.padStart(11)}${seconds.toFixed(1).padStart(13)}${`${failures}`.padStart(10)}`,
      );
      if (flags.situations)
        print(
          `  ${Object.entries(situations)
            .map((entry) => entry.join(" "))
            .join(", ")}`,
        );
    }
  }
  process.exit(totals.some(({ failures }) => failures > 0) ? 1 : 0);
}

if (flags.child !== undefined) await runChild(targets[0]!, flags.child);
else if (flags.seed === undefined) await runAll();
else if (targets.length === 1) await replay(targets[0]!, flags.seed);
else usageError("--seed needs one target");
