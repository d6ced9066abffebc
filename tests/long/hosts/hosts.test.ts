/**
 * Tests nodes on separate hosts, with network faults and replayed datagrams
 * (harness/hosts/run.ts), and with clients on every host (harness/hosts/clients.ts).
 */
import { expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { inNamespaces, lacksNamespaces } from "../../support/harness/hosts/namespaces.ts";
import { buildExecutable, temporaryFolder } from "../../support/harness/real-cluster.ts";

test.skipIf(lacksNamespaces())(
  "three nodes on three hosts stay linearizable, and elect a leader within 5 s after all of them move",
  async () => {
    await buildExecutable();
    const folder = temporaryFolder();
    const script = join(import.meta.dir, "../../support/harness/hosts/run.ts");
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

test.skipIf(lacksNamespaces())("clients reach the cluster from every host", async () => {
  await buildExecutable();
  await buildLibrary();
  const file = join(import.meta.dir, "../../support/harness/hosts/clients.ts");
  const child = Bun.spawn([...inNamespaces, process.execPath, "test", file], {
    cwd: root,
    stderr: "pipe",
  });
  const output = await child.stderr.text();
  expect(await child.exited, output).toBe(0);
  expect(output).toContain("(pass)");
});
