/**
 * Checks that a node re-executes itself with its JIT compiler options while remaining the same
 * process.
 */
import { beforeAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { jitEnvironment, jitEnvironmentFor } from "../../src/platform/jit-tiers.ts";
import { ensureSecretFile } from "../../src/platform/secret-file.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";
import { lacksLinux } from "../support/harness/skip.ts";

const isSkipped = lacksLinux();
const basePort = await freePorts();

const wordsOf = (pid, file) =>
  readFileSync(`/proc/${pid}/${file}`, "utf8").split("\0").slice(0, -1);
const jitOptionsOf = (pid) =>
  Object.fromEntries(
    wordsOf(pid, "environ")
      .filter((pair) => pair.startsWith("BUN_JSC_"))
      .map((pair) => pair.split("=")),
  );

beforeAll(buildExecutable);
// The test runner sets these variables, and a node would inherit them.
for (const name of Object.keys(jitEnvironment)) delete process.env[name];

test.skipIf(isSkipped)(
  "a re-executed node keeps its PID, arguments, file descriptors and a JIT option that the operator set",
  async () => {
    const folder = temporaryFolder();
    const secret = join(folder, "key");
    ensureSecretFile(secret);
    const address = `127.0.0.1:${basePort + 5}`;
    const words = [
      executable,
      "node",
      "--id=1",
      `--listen=${address}`,
      `--peers=1=${address}`,
      `--data=${folder}/dä ta`,
      "--secret-file=/dev/fd/9",
    ];
    const own = { BUN_JSC_thresholdForJITAfterWarmUp: "499" };
    await using node = Bun.spawn(["sh", "-c", 'exec "$@" 9<"$0"', secret, ...words], {
      env: { PATH: process.env["PATH"], ...own },
      stderr: "ignore",
    });
    const target = [`--nodes=${address}`, `--secret-file=${secret}`, "--timeout=30s"];
    await eventually(
      "the node accepts a put",
      async () => (await runExecutable(["client", "put", "k", "v", ...target])).exit === 0 || null,
    );
    expect(wordsOf(node.pid, "cmdline")).toEqual(words);
    expect(jitOptionsOf(node.pid)).toMatchObject({ ...jitEnvironment, ...own });
  },
);

test.skipIf(isSkipped)("nodes started by `cluster up` run with the JIT options", async () => {
  const cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http=off"] });
  try {
    expect(jitOptionsOf(await cluster.pid(1))).toMatchObject(jitEnvironment);
  } finally {
    await cluster.destroy();
  }
});

test.skipIf(isSkipped)("a node with a single core gets the options for a single core", async () => {
  const address = `127.0.0.1:${basePort + 6}`;
  const [, core] = /Cpus_allowed_list:\s*(\d+)/.exec(readFileSync("/proc/self/status", "utf8"));
  const flags = [`--listen=${address}`, `--peers=1=${address}`, `--data=${temporaryFolder()}`];
  await using node = Bun.spawn(
    ["taskset", "-c", core, executable, "node", "--id=1", "--insecure", ...flags],
    {
      env: { PATH: process.env["PATH"] },
      stderr: "ignore",
    },
  );
  await eventually("the node has re-executed itself", () =>
    Object.keys(jitOptionsOf(node.pid)).length > 0 ? true : null,
  );
  expect(jitOptionsOf(node.pid)).toEqual(jitEnvironmentFor(1));
  expect(jitEnvironmentFor(2)).not.toEqual(jitEnvironmentFor(1));
});

test.each([1, 2])("this version of Bun recognizes every JIT option for %d cores", (cores) => {
  const options = jitEnvironmentFor(cores);
  const env = { ...options, BUN_JSC_dumpOptions: "2" };
  const { stderr } = Bun.spawnSync([process.execPath, "-e", "1"], { env });
  for (const [name, value] of Object.entries(options))
    expect(`${stderr}`).toContain(` ${name.slice("BUN_JSC_".length)}=${value}`);
});
