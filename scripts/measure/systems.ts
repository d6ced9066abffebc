/**
 * Starts the systems that `bench` and `network` compare. Each system runs on three hosts, and its
 * load generator runs on a fourth.
 */
import { join } from "node:path";
import {
  type Load,
  loadFlags,
  temporaryFolder,
  temporarySecretFile,
  usualBasePort,
} from "../shared/cluster.ts";
import { etcdWords } from "../shared/etcd-servers.ts";
import { etcdVersion, prepareEtcd, prepareGoProgram } from "../shared/go-programs.ts";
import type { Child, Host, Network } from "../shared/hosts.ts";
import { outputOf, say } from "../shared/programs.ts";
import { valkeyProblem, valkeyWords } from "./valkey.ts";

const serverIds = [1, 2, 3];
export const clientHostId = 4;

/** The base port of each system. */
const ports = {
  boat: usualBasePort,
  otherBuild: usualBasePort + 50,
  gateway: usualBasePort + 100,
  etcd: usualBasePort + 110,
  etcdPeers: usualBasePort + 120,
  valkey: usualBasePort + 130,
} as const;

/** The results that every load generator reports. Latencies are null if no request succeeded. */
export type Figures = {
  readonly ops: number;
  readonly opsPerSecond: number;
  readonly p50Ms: number | null;
  readonly p99Ms: number | null;
  readonly maxMs: number | null;
  readonly errors: number;
};

export type Length = ({ readonly seconds: number } | { readonly ops: number }) & {
  readonly warmupMs?: number;
  readonly timeoutMs?: number;
};

/** Starts a load generator. Send it SIGINT to stop it early. */
export type Generator = ((load: Load, length: Length) => Child) & {
  /** The process IDs of the servers under load, if known. */
  readonly pids?: readonly number[];
};

export async function figuresOf(generator: Child): Promise<Figures> {
  const [stdout, stderr] = await Promise.all([generator.stdout.text(), generator.stderr.text()]);
  await generator.exited;
  // Ignore the exit code. A generator prints a report even if it was interrupted or if all its
  // requests failed.
  const report = stdout.split("\n").find((line) => line.includes('"opsPerSecond"'));
  if (report === undefined) throw new Error(`the load generator has failed: ${stdout}${stderr}`);
  const { ops, opsPerSecond, p50Ms, p99Ms, maxMs, errors } = JSON.parse(report);
  return { ops, opsPerSecond, p50Ms, p99Ms, maxMs, errors };
}

function generatorOf(
  network: Network,
  words: readonly string[],
  servers: readonly Child[],
): Generator {
  const start: Generator = (load, length) =>
    network
      .host(clientHostId)
      .start([
        ...words,
        ...loadFlags(load),
        ...("ops" in length ? ["--ops", `${length.ops}`] : ["--seconds", `${length.seconds}`]),
        ...["--warmup", `${length.warmupMs ?? 0}ms`, "--timeout", `${length.timeoutMs ?? 5000}ms`],
      ]);
  return Object.assign(start, { pids: servers.map(({ pid }) => pid) });
}

export const runOn = (host: Host, words: readonly string[]): Promise<string> =>
  outputOf(host.start(words), words);

/**
 * Starts a server and drains its output, so that it cannot block on a full pipe. If the server
 * exits unexpectedly, the tail of its output is printed.
 */
function startServer(host: Host, words: readonly string[]): Child {
  const child = host.start(words);
  void Promise.all([child.stdout.text(), child.stderr.text(), child.exited]).then(([out, err]) => {
    if (child.signalCode !== "SIGKILL") say(`${words[0]} has ended: ${(out + err).slice(-2000)}`);
  });
  return child;
}

const addressOf = (network: Network, id: number, firstPort: number): string =>
  `${network.host(id).ip}:${firstPort + id - 1}`;

export type BoatCluster = {
  readonly nodes: string;
  readonly secretFile: string;
  readonly generator: Generator;
  /** Builds a command line for the executable, adding the flags that select this cluster. */
  readonly words: (...command: readonly string[]) => string[];
  /** Runs a command against this cluster from the client host, and returns its output. */
  readonly run: (...command: readonly string[]) => Promise<string>;
  readonly folderOf: (id: number) => string;
  /** Starts a node that joins as a learner. */
  readonly startLearner: (id: number, host: Host) => Child;
};

/** Starts a three-node rusty-boat cluster and waits until it accepts writes. */
export async function startBoat(
  network: Network,
  options: {
    readonly program: string;
    readonly isOtherBuild?: boolean;
    readonly nodeFlags?: readonly string[];
  },
): Promise<BoatCluster> {
  const { program, isOtherBuild = false, nodeFlags = [] } = options;
  const firstPort = isOtherBuild ? ports.otherBuild : ports.boat;
  const folder = temporaryFolder();
  const secretFile = temporarySecretFile();
  const folderOf = (id: number): string => join(folder, `node${id}`);
  const startNode = (id: number, host: Host, flags: readonly string[]): Child =>
    startServer(host, [
      ...[program, "node", "--id", `${id}`, "--listen", `${host.ip}:${firstPort + id - 1}`],
      ...["--data", folderOf(id), "--secret-file", secretFile, ...nodeFlags, ...flags],
    ]);
  const nodes = serverIds.map((id) => addressOf(network, id, firstPort)).join();
  const peers = serverIds.map((id) => `${id}=${addressOf(network, id, firstPort)}`).join();
  const servers = serverIds.map((id) => startNode(id, network.host(id), ["--peers", peers]));
  const words = (...command: readonly string[]): string[] => [
    ...[program, ...command],
    ...["--nodes", nodes, "--secret-file", secretFile],
  ];
  const run = (...command: readonly string[]): Promise<string> =>
    runOn(network.host(clientHostId), words(...command));
  await run("client", "put", "ready", "1", "--timeout", "30s");
  return {
    ...{ nodes, secretFile, words, run, folderOf },
    generator: generatorOf(network, words("client", "bench", "--json"), servers),
    startLearner: (id, host) => startNode(id, host, ["--join", nodes, "--learner"]),
  };
}

/** A third-party system to compare with. Its load generator waits for the servers to start. */
export type Peer =
  | { readonly kind: "available"; readonly start: (network: Network) => Generator }
  | { readonly kind: "unavailable"; readonly reason: string };

/**
 * Builds the Go load generator and returns a peer that uses it. `startServers` returns the servers,
 * and the flags that point the load generator at them.
 */
async function withLoadProgram(
  startServers: (network: Network) => { servers: readonly Child[]; flags: readonly string[] },
): Promise<Peer> {
  const source = join(import.meta.dir, "go", "load");
  const built = await prepareGoProgram(source, [`go.etcd.io/etcd/client/v3@v${etcdVersion}`]);
  if (built.kind === "unavailable") return built;
  const program = join(built.folder, "load");
  return {
    kind: "available",
    start(network) {
      const { servers, flags } = startServers(network);
      return generatorOf(network, [program, ...flags], servers);
    },
  };
}

export async function etcdPeer({ isLeaderOnly = false } = {}): Promise<Peer> {
  const programs = await prepareEtcd();
  if (programs.kind === "unavailable") return programs;
  return withLoadProgram((network) => {
    const members = serverIds.map((id) => ({
      name: `node${id}`,
      address: addressOf(network, id, ports.etcd),
      peerUrl: `http://${addressOf(network, id, ports.etcdPeers)}`,
    }));
    const servers = members.map((member, at) =>
      startServer(network.host(at + 1), etcdWords(programs.folder, member, members)),
    );
    const nodes = members.map(({ address }) => address).join();
    return { servers, flags: ["--nodes", nodes, `--leader=${isLeaderOnly}`] };
  });
}

/** Returns a peer that runs a Valkey primary and two replicas, all of which sync every write. */
export async function valkeyPeer(): Promise<Peer> {
  const reason = valkeyProblem();
  if (reason !== null) return { kind: "unavailable", reason };
  return withLoadProgram((network) => {
    const servers = serverIds.map((id) => {
      const host = network.host(id);
      return startServer(host, [
        ...valkeyWords(host.ip, ports.valkey + id - 1),
        ...["--protected-mode", "no", "--repl-diskless-sync-delay", "0"],
        ...(id === 1 ? [] : ["--replicaof", network.host(1).ip, `${ports.valkey}`]),
      ]);
    });
    return {
      servers,
      flags: ["--system", "valkey", "--nodes", addressOf(network, 1, ports.valkey)],
    };
  });
}

/**
 * Returns a peer that uses etcd's client through a gateway to `cluster`. The client and the gateway
 * share a host, because the gateway requires TLS for remote connections.
 */
export const gatewayPeer = (cluster: BoatCluster): Promise<Peer> =>
  withLoadProgram((network) => {
    const address = `127.0.0.1:${ports.gateway}`;
    startServer(
      network.host(clientHostId),
      cluster.words("cluster", "etcd", "--etcd", address, "--etcd-insecure"),
    );
    return { servers: [], flags: ["--nodes", address] };
  });
