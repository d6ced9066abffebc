/**
 * Tests `bun run verify linearizable`, which prints one line per file and reports the result in its
 * exit code.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const script = join(import.meta.dir, "../../support/simulator/linearizability/main.ts");
let folder: string;

const good = "INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\tnil\n";
const bad = good.replace(":ok\t:read\tnil", ":ok\t:read\t3");
const keys = '{:process 0, :type :invoke, :f :get, :key "k", :value nil}\n';

beforeAll(() => {
  folder = mkdtempSync(join(tmpdir(), "rusty-boat-linearizable-"));
  for (const [name, text] of Object.entries({ good, bad, keys, broken: `${good}hello\n` })) {
    writeFileSync(join(folder, name), text);
  }
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function run(...words: readonly string[]): { exit: number; out: string; err: string } {
  const ran = Bun.spawnSync([process.execPath, script, ...words], { cwd: folder });
  return { exit: ran.exitCode, out: ran.stdout.toString(), err: ran.stderr.toString() };
}

test("the script prints one verdict per file, and exits with 0 if all are linearizable and 1 otherwise", () => {
  expect(run("good", "keys")).toEqual({
    exit: 0,
    out: "good linearizable\nkeys linearizable\n",
    err: "",
  });
  const out = "good linearizable\nbad not-linearizable\nkeys linearizable\n";
  expect(run("good", "bad", "keys")).toEqual({ exit: 1, out, err: "" });
});

test("a malformed file is reported with its line number, the other files are still checked, and the exit code is 2", () => {
  const { exit, out, err } = run("broken", "bad", "missing");
  expect({ exit, out }).toEqual({ exit: 2, out: "bad not-linearizable\n" });
  expect(err).toMatch(/^broken:3: .+\nmissing cannot be read: .+\n$/);
});

test("with --model, a history of a different model is rejected", () => {
  expect(run("--model", "register", "good").exit).toBe(0);
  expect(run("--model=kv", "keys").exit).toBe(0);
  expect(run("--model", "kv", "good")).toMatchObject({ exit: 2, out: "" });
});

test("--explain prints the operation that violates linearizability", () => {
  const { exit, out } = run("--explain", "bad");
  expect(exit).toBe(1);
  expect(out).toContain('process 0: read "3", called at 1, returned at 2');
});

test.each([[[]], [["--model"]], [["--model", "set", "good"]], [["--what", "good"]]])(
  "invalid arguments print the usage and exit with 2: %j",
  (words) => {
    const { exit, out, err } = run(...words);
    expect({ exit, out }).toEqual({ exit: 2, out: "" });
    expect(err).toContain("usage: bun run verify linearizable");
  },
);
