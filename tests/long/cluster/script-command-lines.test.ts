/** Tests the command lines of the programs in scripts/ by running them as a user would. */
import { describe, expect, test } from "bun:test";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../../scripts/shared/programs.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";

function run(program: string, ...words: string[]): { exit: number; out: string; err: string } {
  const main = join(root, "scripts", program, "main.ts");
  const { exitCode, stdout, stderr } = Bun.spawnSync([process.execPath, main, ...words]);
  return { exit: exitCode, out: stdout.toString(), err: stderr.toString() };
}

describe.each(["build", "measure", "verify"])("%s", (program) => {
  test("every subcommand listed in the help has its own help", () => {
    const names = [...run(program, "--help").out.matchAll(/^ {2}(\S+)/gm)].map(([, name]) => name!);
    expect(names.length).toBeGreaterThan(5);
    // Each subcommand loads its whole program, so only a soak run starts all of them.
    for (const name of isSoak ? names : names.slice(0, 3)) {
      const out = expect.stringContaining(`\n\nusage: bun run ${program} ${name} `);
      expect(run(program, name, "--help")).toEqual({ exit: 0, out, err: "" });
    }
  });
});

test.each([
  ["measure", "no subcommand given"],
  ["measure main", 'unknown subcommand "main"'],
  ["measure constructor", 'unknown subcommand "constructor"'],
  ["build --if-stal", "unknown flag --if-stal"],
  ["build --if-stale=no", "--if-stale takes no value"],
  ["build library extra", 'unknown argument "extra"'],
  ["build release linux", 'unknown argument "linux"'],
  ["verify tests quik", 'unknown argument "quik"'],
  ["verify spec --only", "--only needs a value"],
  ["verify spec --only --list", "--only needs a value"],
  ["measure app-cost --turns 0", '--turns must be an integer from 1, not "0"'],
  ["measure app-cost --turns 1.5", '--turns must be an integer from 1, not "1.5"'],
  ["measure bursts --scale 0", '--scale must be a number above 0, not "0"'],
  ["measure bench --loss 1%", '--loss must be a number from 0 to below 100, not "1%"'],
  ["measure bench --loopback --delay 2", "--loopback excludes --mtu, --delay and --loss"],
  ["measure network --only (", '--only must be a regular expression, not "("'],
  ["measure app-cost --runtime go", '--runtime must be one of node, bun, not "go"'],
])("`%s` is rejected with the usage text and the reason: %s", (line, reason) => {
  const [program = "", ...words] = line.split(" ");
  const { exit, out, err } = run(program, ...words);
  expect({ exit, out }).toEqual({ exit: 2, out: "" });
  expect(err).toStartWith(`${reason}\n\nusage: bun run ${program} `);
});

test("no script imports from tests/, because tests import scripts", () => {
  const files = globSync(join(root, "scripts", "**", "*.{ts,js}"));
  expect(files).not.toBeEmpty();
  expect(
    files.filter((file) => /(from |import\()"[./]*\/tests\//.test(readFileSync(file, "utf8"))),
  ).toEqual([]);
});
