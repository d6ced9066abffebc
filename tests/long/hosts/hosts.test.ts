/**
 * Tests nodes on separate hosts, with network faults and replayed datagrams (see
 * harness/hosts/run.ts).
 */
import { expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { buildExecutable, temporaryFolder } from "../../harness/real-cluster.ts";
import { lacks } from "../../harness/skip.ts";

/**
 * The command prefix that runs a program in new namespaces. All of its processes are killed when it
 * exits.
 */
const inNamespaces = [
  ...["unshare", ...(process.getuid?.() === 0 ? [] : ["--map-root-user"])],
  ...["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child=KILL"],
];

function run(...words: readonly string[]) {
  try {
    const child = Bun.spawnSync([...inNamespaces, ...words]);
    return { isOk: child.success, stderr: child.stderr.toString().trim() };
  } catch (error) {
    return { isOk: false, stderr: `${error}` };
  }
}

const trial = run("ip", "link", "add", "dev", "one", "type", "veth", "peer", "name", "two");

test.skipIf(lacks(`network namespaces (${trial.stderr})`, trial.isOk))(
  "three nodes on three hosts stay linearizable, and elect a leader within 5 s after all of them move",
  async () => {
    await buildExecutable();
    const folder = temporaryFolder();
    const script = join(import.meta.dir, "../../harness/hosts/run.ts");
    const child = Bun.spawn([...inNamespaces, process.execPath, script, folder], {
      ...{ stdin: "ignore", stdout: "pipe", stderr: "pipe" },
    });
    const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
    expect(await child.exited, stderr).toBe(0);
    const result = JSON.parse(stdout);
    expect(result).toMatchObject({ verdict: "linearizable", isUndisturbed: true });
    expect(result.restartedMs).toBeLessThan(5000);
    expect(result.movedMs).toBeLessThan(5000);
    rmSync(folder, { recursive: true, force: true });
  },
);
