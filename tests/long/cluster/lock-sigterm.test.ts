/**
 * Tests `client lock` with a command that ignores SIGTERM. The command must never run concurrently
 * with the next lock holder.
 */
import { afterAll, beforeAll, expect, onTestFinished, test } from "bun:test";
import { freePorts } from "../../support/harness/ports.ts";
import { isProcessAlive } from "../../support/harness/processes.ts";
import { buildExecutable, executable, RealCluster } from "../../support/harness/real-cluster.ts";

let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 1, basePort: await freePorts(), flags: ["--http=off"] });
});

afterAll(() => cluster?.destroy());

const startClient = (...args: readonly string[]) =>
  Bun.spawn([executable, "client", ...args], {
    ...{ stdin: "ignore", stdout: "pipe", stderr: "pipe" },
    env: { ...process.env, NO_COLOR: "1", RUSTY_BOAT_DATA: cluster.folder },
  });

/**
 * Holds the lock with a command that prints its PID, and then "term" for each SIGTERM. The command
 * exits on SIGUSR1.
 */
async function hold(name: string) {
  const script = `trap 'echo term' TERM; trap 'exit 9' USR1; echo $$; while kill -0 ${process.pid}; do sleep 0.02; done`;
  const holder = startClient("lock", name, "--ttl", "5s", "--", "sh", "-c", script);
  onTestFinished(() => holder.kill("SIGKILL"));
  const reader = holder.stdout.getReader();
  const nextLine = async () => new TextDecoder().decode((await reader.read()).value).trim();
  return { holder, nextLine, pid: Number(await nextLine()) };
}

test("after a forwarded SIGTERM, the lock keeps being renewed until the command exits", async () => {
  const { holder, nextLine, pid } = await hold("forwarded");
  holder.kill("SIGTERM");
  expect(await nextLine()).toBe("term");
  expect(await startClient("lock", "forwarded", "--wait", "6s", "--", "true").exited).toBe(1);
  expect(isProcessAlive(pid)).toBe(true);
  holder.kill("SIGUSR1");
  expect(await holder.exited).toBe(9);
});

test("if the client is killed, the command is killed before the next holder starts", async () => {
  const { holder, nextLine, pid } = await hold("orphan");
  holder.kill("SIGKILL");
  expect(await nextLine()).toBe("term");
  expect(await startClient("lock", "orphan", "--", "true").exited).toBe(0);
  expect(isProcessAlive(pid)).toBe(false);
});

test("if the lease is revoked, the command gets SIGTERM and then SIGKILL", async () => {
  const leases = async (): Promise<number[]> =>
    [...(await startClient("lease", "ls", "--json").stdout.text()).matchAll(/"lease":(\d+)/g)].map(
      ([, id]) => Number(id),
    );
  const { holder, nextLine, pid } = await hold("revoked");
  expect(await startClient("lease", "revoke", `${Math.max(...(await leases()))}`).exited).toBe(0);
  expect(await nextLine()).toBe("term");
  expect(await holder.exited).toBe(124);
  expect(await holder.stderr.text()).toContain("the command was terminated (SIGKILL)");
  expect(isProcessAlive(pid)).toBe(false);
});
