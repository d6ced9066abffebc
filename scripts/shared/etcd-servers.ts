/** Starts a local etcd, or a local rusty-boat cluster that serves the etcd API. */
import { join } from "node:path";
import { type Cluster, type NodeState, nodesOf, temporaryFolder, withCluster } from "./cluster.ts";
import { output, say, stopAtExit } from "./programs.ts";

/** Starts a server, calls `use` with its client address, and always stops the server afterward. */
export type WithServer = <T>(use: (address: string) => Promise<T>) => Promise<T>;

/**
 * The first of ten ports for the nodes. The default is derived from the process ID, so that several
 * scripts can run concurrently.
 */
export const basePort = Number(
  process.env["VERIFY_BASE_PORT"] ?? 18_000 + (process.pid % 1000) * 10,
);

/** Returns `port` if it is free, and throws if it is in use. By default, it picks any free port. */
export function freePort(port = 0): number {
  const listener = Bun.listen({ hostname: "127.0.0.1", port, socket: { data: () => {} } });
  listener.stop();
  return listener.port;
}

const freeAddress = (port?: number): string => `127.0.0.1:${freePort(port)}`;

/** Paths of a self-signed certificate and its private key. */
export type TlsFiles = { readonly certificate: string; readonly key: string };

export async function waitUntilHealthy(address: string, tls?: TlsFiles): Promise<void> {
  const url = `${tls === undefined ? "http" : "https"}://${address}/health`;
  const options = tls === undefined ? {} : { tls: { ca: Bun.file(tls.certificate) } };
  const deadline = performance.now() + 30_000;
  for (;;) {
    // Disable keep-alive, because a reused connection could still point to the pre-restart server.
    const health = await fetch(url, { ...options, keepalive: false }).then(
      (response) => response.text(),
      () => "",
    );
    if (health.includes("true")) return;
    if (performance.now() > deadline) throw new Error(`${address} is not healthy: ${health}`);
    await Bun.sleep(50);
  }
}

type EtcdMember = { readonly name: string; readonly address: string; readonly peerUrl: string };

/** Returns the command line that starts one member of a new etcd cluster. */
export const etcdWords = (
  programs: string,
  { name, address, peerUrl }: EtcdMember,
  members: readonly EtcdMember[],
): string[] => [
  ...[join(programs, "etcd"), "--data-dir", temporaryFolder(), "--log-level", "fatal"],
  ...[`--listen-client-urls=http://${address}`, `--advertise-client-urls=http://${address}`],
  ...["--listen-peer-urls", peerUrl, "--initial-advertise-peer-urls", peerUrl],
  ...[
    "--name",
    name,
    "--initial-cluster",
    members.map((one) => `${one.name}=${one.peerUrl}`).join(),
  ],
];

/**
 * Runs etcd and calls `use` with a comma-separated list of client addresses. By default, it starts
 * a single node with fsync disabled.
 */
export const withEtcd =
  (
    programs: string,
    { nodes = 1, shouldSync = false, flags = [] as readonly string[] } = {},
  ): WithServer =>
  async (use) => {
    const members = Array.from({ length: nodes }, (_, at) => ({
      name: `node${at + 1}`,
      address: freeAddress(),
      peerUrl: `http://${freeAddress()}`,
    }));
    const children = members.map((member) =>
      Bun.spawn(
        [...etcdWords(programs, member, members), `--unsafe-no-fsync=${!shouldSync}`, ...flags],
        {
          stdin: "ignore",
          stdout: "inherit",
          stderr: "inherit",
        },
      ),
    );
    const kill = (): void => {
      for (const child of children) child.kill("SIGKILL");
    };
    const cancel = stopAtExit(kill);
    try {
      for (const { address } of members) await waitUntilHealthy(address);
      return await use(members.map(({ address }) => address).join());
    } finally {
      cancel();
      kill();
      await Promise.all(children.map(({ exited }) => exited));
    }
  };

type ClusterOptions = {
  readonly port?: number;
  readonly tls?: TlsFiles;
  readonly nodeFlags?: readonly string[];
};

export const withRustyBoat =
  (nodes: number, { port, tls, nodeFlags = [] }: ClusterOptions = {}) =>
  <T>(use: (address: string, cluster: Cluster) => Promise<T>): Promise<T> => {
    const address = freeAddress(port);
    const flags = ["--etcd", address, "--etcd-insecure", ...nodeFlags];
    if (tls !== undefined) flags.push("--etcd-cert", tls.certificate, "--etcd-key", tls.key);
    return withCluster({ nodes, basePort, flags }, async (cluster) => {
      await waitUntilHealthy(address, tls);
      return use(address, cluster);
    });
  };

/** Waits for a leader and returns it. Throws if there is none after 30 s. */
async function waitForLeader(cluster: Cluster): Promise<NodeState> {
  const deadline = performance.now() + 30_000;
  for (;;) {
    // `cluster status` fails while there is no leader.
    const nodes = await nodesOf(cluster).catch(() => []);
    const leader = nodes.find(({ role }) => role === "leader");
    if (leader !== undefined) return leader;
    if (performance.now() > deadline) throw new Error("the cluster has no leader to kill");
    await Bun.sleep(100);
  }
}

/**
 * Kills the leader's process and restarts it. Returns true if the load was still running when the
 * leader was killed.
 */
export async function killLeader(cluster: Cluster, isLoaded: () => boolean): Promise<boolean> {
  const leader = await waitForLeader(cluster);
  say(`killing the leader, node ${leader.id}`);
  const control = (action: string): Promise<string> =>
    output([cluster.program, "cluster", action, `${leader.id}`, "--data", cluster.folder]);
  await control("kill");
  const wasLoaded = isLoaded();
  await control("restart");
  return wasLoaded;
}
