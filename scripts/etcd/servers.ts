/** Starts etcd, or a cluster of rusty-boat that speaks etcd's protocol, on loopback. */
import { join } from "node:path";
import { type Cluster, nodesOf, temporaryFolder, withCluster } from "../measure/cluster.ts";
import { output, say } from "../measure/programs.ts";

/** Calls `use` with the address for clients, and always stops the server. */
export type WithServer = <T>(use: (address: string) => Promise<T>) => Promise<T>;

export function freePort(): number {
  const listener = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data: () => {} } });
  listener.stop();
  return listener.port;
}

const freeAddress = (): string => `127.0.0.1:${freePort()}`;

export async function waitUntilHealthy(address: string): Promise<void> {
  const deadline = performance.now() + 30_000;
  for (;;) {
    const health = await fetch(`http://${address}/health`).then(
      (response) => response.text(),
      () => "",
    );
    if (health.includes("true")) return;
    if (performance.now() > deadline) throw new Error(`${address} is not healthy: ${health}`);
    await Bun.sleep(50);
  }
}

/** One node of etcd. It does not wait for its disk. */
export const withEtcd =
  (programs: string): WithServer =>
  async (use) => {
    const [address, peer] = [freeAddress(), freeAddress()];
    const urls = (flag: string, at: string): string[] => [
      ...[`--listen-${flag}-urls`, `http://${at}`],
      ...[flag === "peer" ? "--initial-advertise-peer-urls" : "--advertise-client-urls"],
      `http://${at}`,
    ];
    const node = Bun.spawn(
      [
        ...[join(programs, "etcd"), "--data-dir", temporaryFolder(), "--log-level", "fatal"],
        ...[...urls("client", address), ...urls("peer", peer)],
        ...["--name", "node1", "--initial-cluster", `node1=http://${peer}`, "--unsafe-no-fsync"],
      ],
      { stdin: "ignore", stdout: "inherit", stderr: "inherit" },
    );
    const kill = (): void => node.kill("SIGKILL");
    process.once("exit", kill);
    try {
      await waitUntilHealthy(address);
      return await use(address);
    } finally {
      process.off("exit", kill);
      kill();
      await node.exited;
    }
  };

export const withRustyBoat =
  (nodes: number) =>
  <T>(use: (address: string, cluster: Cluster) => Promise<T>): Promise<T> => {
    const address = freeAddress();
    // Several comparisons can run at the same time.
    const basePort = 18_000 + (process.pid % 1000) * 10;
    return withCluster({ nodes, basePort, flags: ["--etcd", address] }, async (cluster) => {
      await waitUntilHealthy(address);
      return use(address, cluster);
    });
  };

/** Kills the process of the leader, and starts the node again. */
export async function killLeader(cluster: Cluster): Promise<void> {
  const leader = (await nodesOf(cluster)).find(({ role }) => role === "leader");
  if (leader === undefined) return;
  say(`killing the leader, node ${leader.id}`);
  const control = (action: string): Promise<string> =>
    output([cluster.program, "cluster", action, `${leader.id}`, "--data", cluster.folder]);
  await control("kill");
  await control("restart");
}
