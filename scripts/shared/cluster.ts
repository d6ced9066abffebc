/** Starts local clusters from the built executable, and runs `client bench` against them. */
import { rmSync } from "node:fs";
import { must } from "../../src/base/assert.ts";
import type { ClientTarget } from "../../src/connection/client.ts";
import { readClusterFile } from "../../src/devcluster/cluster-file.ts";
import { ensureSecretFile, followSecretFile, secretPath } from "../../src/platform/secret-file.ts";
import { temporaryFolder } from "./leftovers.ts";
import { executable, output, outputOf, stopAtExit } from "./programs.ts";

export { temporaryFolder };

/**
 * Creates a cluster secret in a temporary folder, and returns its path. Prefer it to `--insecure`,
 * because a client that is not given a secret uses the one in ./data, if there is one.
 */
export function temporarySecretFile(): string {
  const path = secretPath(temporaryFolder());
  ensureSecretFile(path);
  return path;
}

/** The default base port, chosen to avoid commonly used ports. */
export const usualBasePort = 17_700;

export type Load = {
  readonly clients: number;
  /** Number of connections. By default, all clients share one. */
  readonly connections?: number;
  readonly valueBytes: number;
  readonly keys: number;
  readonly mix: "put" | "get";
};

export const usualLoad: Load = { clients: 64, valueBytes: 64, keys: 10_000, mix: "put" };

/** The duration of a benchmark run and of the warm-up that precedes it. */
export type Span = { readonly warmupMs: number; readonly seconds: number };

/** Output of `client bench --json`. */
export type Figures = {
  readonly ops: number;
  readonly opsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly longestGapMs: number;
};

export type Cluster = {
  readonly folder: string;
  readonly size: number;
  /** The build of rusty-boat that runs the nodes and sends the requests. */
  readonly program: string;
};

/**
 * Starts a cluster and calls `use`. Afterward, it always stops the cluster and deletes its folder.
 */
export async function withCluster<T>(
  options: {
    readonly nodes: number;
    readonly basePort?: number;
    /** The executable to run. Defaults to the one built from this checkout. */
    readonly program?: string;
    /** Extra flags for `cluster up`. */
    readonly flags?: readonly string[];
    /** Extra environment variables for the nodes. */
    readonly variables?: Readonly<Record<string, string>>;
    /** Prepares the data directory before the nodes start. */
    readonly prepare?: (folder: string) => void;
  },
  use: (cluster: Cluster) => Promise<T>,
): Promise<T> {
  const { nodes, basePort = usualBasePort, program = executable, flags = [], prepare } = options;
  const folder = temporaryFolder();
  const dataFlags = ["--data", folder];
  const down = [program, "cluster", "down", ...dataFlags];
  const end = stopAtExit(() => Bun.spawnSync(down));
  try {
    prepare?.(folder);
    const up = [
      "cluster",
      "up",
      `${nodes}`,
      ...dataFlags,
      "--base-port",
      `${basePort}`,
      "--detach",
    ];
    const words = [program, ...up, ...flags];
    const env = { ...process.env, ...options.variables };
    await outputOf(Bun.spawn(words, { env, stdin: "ignore", stderr: "pipe" }), words);
    try {
      return await use({ folder, size: nodes, program });
    } finally {
      await output(down);
    }
  } finally {
    end();
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Returns the `client bench` flags that describe a load, excluding its duration. */
export const loadFlags = (load: Load): string[] => [
  ...["--clients", `${load.clients}`, "--value-size", `${load.valueBytes}`],
  ...(load.connections === undefined ? [] : ["--connections", `${load.connections}`]),
  ...["--keys", `${load.keys}`, "--mix", `${load.mix}:100`],
];

export const benchWords = ({ folder, program }: Cluster, load: Load): string[] => [
  ...[program, "client", "bench", "--data", folder, "--json"],
  ...loadFlags(load),
];

/**
 * Runs a timed benchmark. Throws if any request fails, because the results would be meaningless.
 */
export async function bench(cluster: Cluster, load: Load, span: Span): Promise<Figures> {
  const length = ["--seconds", `${span.seconds}`, "--warmup", `${span.warmupMs}ms`];
  return cleanFigures(await output([...benchWords(cluster, load), ...length]));
}

/** Runs a benchmark of exactly `ops` requests, without a warm-up. */
export const benchOps = async (cluster: Cluster, load: Load, ops: number): Promise<Figures> =>
  cleanFigures(await output([...benchWords(cluster, load), "--ops", `${ops}`]));

function cleanFigures(text: string): Figures {
  const figures = JSON.parse(text);
  if (figures.errors > 0 || figures.outcomesUnknown > 0) throw new Error(`not clean: ${text}`);
  return figures;
}

export type ClusterState = { readonly term: number; readonly nodes: readonly NodeState[] };

export type NodeState = {
  readonly id: number;
  readonly address: string;
  readonly pid: number;
  readonly role: string;
  readonly applied: number;
};

export async function statusOf({ folder, program }: Cluster): Promise<ClusterState> {
  return JSON.parse(await output([program, "cluster", "status", "--json", "--data", folder]));
}

/** Returns the status of every node. */
export const nodesOf = async (cluster: Cluster): Promise<readonly NodeState[]> =>
  (await statusOf(cluster)).nodes;

/** Returns the settings for connecting an internal client in this process to the cluster. */
export function targetOf({ folder }: Cluster): ClientTarget {
  const file = must(readClusterFile(folder), "a running cluster has a file");
  return {
    nodes: file.nodes,
    cluster: file.clusterId,
    keys: followSecretFile(secretPath(folder)),
    datagramBytesMax: 60_000,
  };
}

/** Returns the options to pass to the library's `connect`. */
export const connectOptionsOf = async (
  cluster: Cluster,
): Promise<{ nodes: string; secretFile: string }> => ({
  nodes: (await nodesOf(cluster)).map(({ address }) => address).join(","),
  secretFile: secretPath(cluster.folder),
});
