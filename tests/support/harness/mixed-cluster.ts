/** A cluster of `node` processes, each of which can run a different release. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { nodeId } from "../../../src/base/ids.ts";
import { queryCluster } from "../../../src/connection/node-client.ts";
import { ensureSecretFile, followSecretFile } from "../../../src/platform/secret-file.ts";
import { eventually, executable, isSoak, runProgram, temporaryFolder } from "./real-cluster.ts";

/**
 * Calls `round` repeatedly until `isDone` returns true.
 *
 * The loop sleeps about 90% of the time, so that nodes that are starting or stopping get enough CPU
 * time. It runs at full speed in soak tests, and while `isAwaited` reports that the test is waiting
 * for it.
 */
export async function keepCalling(
  round: () => Promise<unknown>,
  { isDone, isAwaited }: { isDone: () => boolean; isAwaited: () => boolean },
): Promise<void> {
  while (!isDone()) {
    const began = performance.now();
    await round();
    if (!isSoak && !isAwaited()) await Bun.sleep(Math.min(9 * (performance.now() - began), 500));
  }
}

/**
 * Sets up the cluster without starting any nodes. Node `id` listens on port `basePort + id`. The
 * nodes in `ids` are the initial members, and other nodes start with `--join`.
 */
export function mixedCluster(basePort: number, flags: readonly string[], ids = [1, 2, 3]) {
  const folder = temporaryFolder();
  const secretFile = join(folder, "secret");
  ensureSecretFile(secretFile);
  const addressOf = (id: number): string => `127.0.0.1:${basePort + id}`;
  const url = ids.map(addressOf).join(",");
  const peers = ids.map((id) => `${id}=${addressOf(id)}`).join(",");
  const processes = new Map<number, Bun.Subprocess>();

  const dataOf = (id: number): string => join(folder, `${id}`);
  const nodeWords = (id: number): string[] => [
    ...["node", "--id", `${id}`, "--listen", addressOf(id), "--data", dataOf(id)],
    ...["--secret-file", secretFile, ...flags],
    ...(ids.includes(id) ? ["--peers", peers] : ["--join", url]),
  ];
  const logOf = (id: number) => Bun.file(join(folder, `${id}.txt`));
  const run = (program: string, ...words: string[]) =>
    runProgram(program, [...words, "--nodes", url, "--secret-file", secretFile]);
  const status = async () =>
    JSON.parse((await run(executable, "cluster", "status", "--json")).stdout);

  const query = {
    nodes: ids.map((id) => ({
      id: nodeId(id),
      address: { host: "127.0.0.1", port: basePort + id },
      pid: null,
    })),
    clusterId: 0,
    keys: followSecretFile(secretFile),
  };

  function start(id: number, program: string, moreFlags: readonly string[] = []): void {
    rmSync(logOf(id).name!, { force: true });
    const streams = { stdout: logOf(id), stderr: logOf(id) };
    processes.set(id, Bun.spawn([program, ...nodeWords(id), ...moreFlags], streams));
  }

  async function stop(id: number, signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
    processes.get(id)?.kill(signal);
    await processes.get(id)?.exited;
  }

  /**
   * Waits until the node has applied everything that the leader had committed when the wait began.
   */
  async function caughtUp(id: number): Promise<void> {
    let target: number | undefined;
    const look = async () => {
      const { nodes, leader } = await queryCluster(query, 500);
      target ??= nodes.find((node) => node.id === leader)?.status?.commit;
      const applied = nodes.find((node) => node.id === id)?.status?.applied ?? -1;
      return (target !== undefined && applied >= target) || null;
    };
    await eventually(`node ${id} catches up`, look, 60_000);
  }

  async function restart(id: number, program: string): Promise<void> {
    await stop(id);
    start(id, program);
    await caughtUp(id);
  }

  /** Runs `cluster upgrade`, and retries if a node is too slow to respond. */
  const upgrade = (program = executable) =>
    eventually("all nodes respond to `cluster upgrade`", async () => {
      const result = await run(program, "cluster", "upgrade");
      return result.exit === 4 || result.stderr.includes("not respond") ? null : result;
    });

  const stopAll = () => Promise.all([...processes.keys()].map((id) => stop(id)));
  return {
    ...{ ids, folder, secretFile, url, peers, dataOf, nodeWords, logOf },
    ...{ run, status, start, stop, stopAll, caughtUp, restart, upgrade },
  };
}
