/** Runs a cluster of real processes, using the built executable. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { formatAddress } from "../../../src/base/address.ts";
import { must } from "../../../src/base/assert.ts";
import { decodeUtf8, encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { millis, nodeId } from "../../../src/base/ids.ts";
import type { RequestId, RequestResult } from "../../../src/client/request.ts";
import { Client } from "../../../src/connection/client.ts";
import { queryCluster } from "../../../src/connection/node-client.ts";
import { type ClusterNode, readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { clusterLevel } from "../../../src/diagnostics/cluster-level.ts";
import type { NodeStatusReport } from "../../../src/diagnostics/reports/cluster-status.ts";
import { getOperation, type Operation, putOperation } from "../../../src/operations/command.ts";
import { followSecretFile, secretPath } from "../../../src/platform/secret-file.ts";
import type { RoleKeys } from "../../../src/protocol/encryption.ts";

const root = join(import.meta.dir, "../../..");

/**
 * The datagram size limit for test clients. To test with the datagram size of a real network, run
 * `RUSTY_BOAT_MTU=1200 bun run verify tests cluster`. The nodes read the same environment variable.
 */
export const datagramBytesMax = Number(process.env["RUSTY_BOAT_MTU"] ?? 60_000);

/**
 * True in a soak run (`bun run verify tests cluster long --soak`). A soak run repeats faults more
 * often. It also runs old releases that a normal run skips because the fixtures or a later release
 * already cover their results.
 */
export const isSoak = process.env["TEST_SOAK"] === "1";

/**
 * The environment variables that hold this run's JIT options (see scripts/verify/tests.ts). Pass
 * them to any child process that does not inherit the environment.
 */
export const jitVariables = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => name.startsWith("BUN_JSC_")),
);

/**
 * A node flag for tests that need the leader to stay in place. With the default timeout, a busy
 * machine causes elections. The first election takes several seconds with this flag.
 */
export const steadyLeaderFlag = "--election=3s";

export const executable = join(root, "dist", "rusty-boat");

/** Builds the executable if it is out of date. Call this once per test file. */
export async function buildExecutable(): Promise<void> {
  const build = Bun.spawn(
    [process.execPath, join(root, "scripts", "build", "executable.ts"), "--if-stale"],
    {
      stdout: "inherit",
      stderr: "inherit",
    },
  );
  if ((await build.exited) !== 0) throw new Error("the executable cannot be built");
}

export type ExecutableResult = {
  readonly exit: number;
  readonly stdout: string;
  readonly stderr: string;
};

/** Runs the built executable and waits for it to exit. */
export const runExecutable = (args: readonly string[], stdin = ""): Promise<ExecutableResult> =>
  runProgram(executable, args, stdin);

/** Runs a program, such as an earlier release's executable, and waits for it to exit. */
export async function runProgram(
  program: string,
  args: readonly string[],
  stdin = "",
): Promise<ExecutableResult> {
  const child = Bun.spawn([program, ...args], {
    stdin: new Blob([stdin]),
    stdout: "pipe",
    stderr: "pipe",
    env: { ...process.env, NO_COLOR: "1" },
  });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  return { exit: await child.exited, stdout, stderr };
}

export { temporaryFolder };

/**
 * Polls `look` until it returns a non-null value, and returns that value. After `withinMs`, throws
 * an error that includes `what`. If `look` is slow, for example because it starts a process, it is
 * polled less often to leave CPU time for the nodes.
 */
export async function eventually<T>(
  what: string,
  look: () => Promise<T | null> | T | null,
  withinMs = 60_000,
): Promise<T> {
  const deadline = performance.now() + withinMs;
  for (;;) {
    const began = performance.now();
    const result = await look();
    if (result !== null) return result;
    if (performance.now() > deadline) throw new Error(`timeout after ${withinMs} ms: ${what}`);
    await Bun.sleep(Math.min(20 + 3 * (performance.now() - began), 250));
  }
}

/** A node's status, with the same field names as in `cluster status --json`. */
export type NodeStatus = {
  readonly id: number | null;
  readonly address: string;
  readonly pid: number | null;
  readonly reachable: boolean;
  readonly role: string | null;
  readonly term: number | null;
  readonly commit: number | null;
  readonly applied: number | null;
  readonly last: number | null;
};

function toNodeStatus({ id, address, pid, status }: NodeStatusReport): NodeStatus {
  const { role = null, term = null, commit = null, applied = null, last = null } = status ?? {};
  const reachable = status !== null;
  return { id, address: formatAddress(address), pid, reachable, role, term, commit, applied, last };
}

export type Status = {
  readonly leader: number | null;
  readonly term: number;
  readonly level: number | null;
  readonly nodes: readonly NodeStatus[];
};

export class RealCluster {
  readonly folder: string;
  readonly size: number;
  readonly basePort: number;
  readonly clusterId: number;
  readonly #supervisor: Bun.Subprocess<"ignore", "pipe", "pipe">;

  private constructor(parts: {
    folder: string;
    size: number;
    basePort: number;
    clusterId: number;
    supervisor: Bun.Subprocess<"ignore", "pipe", "pipe">;
  }) {
    this.folder = parts.folder;
    this.size = parts.size;
    this.basePort = parts.basePort;
    this.clusterId = parts.clusterId;
    this.#supervisor = parts.supervisor;
  }

  /** Starts a cluster and waits until it is ready. */
  static async up(options: {
    size: number;
    basePort: number;
    folder?: string;
    /** Extra flags for `cluster up`. */
    flags?: readonly string[];
    /** The executable that runs the cluster. Defaults to the one built from this checkout. */
    program?: string;
  }): Promise<RealCluster> {
    const { size, basePort, folder = temporaryFolder(), flags = [] } = options;
    const words = ["cluster", "up", `${size}`, "--data", folder, "--base-port", `${basePort}`];
    words.push(...flags);
    const supervisor = Bun.spawn([options.program ?? executable, ...words], {
      // Pass the environment explicitly, because Bun defaults to the environment that this process
      // started with.
      env: process.env,
      stdin: "ignore",
      stdout: "pipe",
      stderr: "pipe",
    });
    const reader = supervisor.stdout.pipeThrough(new TextDecoderStream()).getReader();
    let output = "";
    while (!/^ready /m.test(output)) {
      const { value, done } = await reader.read();
      if (done)
        throw new Error(`the cluster did not start: ${output}${await supervisor.stderr.text()}`);
      output += value;
    }
    // Read and ignore further output, so that the supervisor does not block on a full pipe.
    void (async () => {
      while (!(await reader.read()).done);
    })();
    const file = await Bun.file(join(folder, "cluster.json")).json();
    const clusterId = Number.parseInt(file.cluster, 16);
    return new RealCluster({ folder, size, basePort, clusterId, supervisor });
  }

  file(id: number): string {
    return join(this.folder, `node${id}.log`);
  }

  /**
   * Returns the cluster's status. It queries the nodes directly, which is much cheaper than running
   * `cluster status`.
   */
  async status(): Promise<Status> {
    const target = { nodes: this.#nodes, clusterId: this.clusterId, keys: this.keys };
    const { leader, term, nodes } = await queryCluster(target, 500);
    const level = clusterLevel(nodes.flatMap(({ status }) => status ?? []))?.level ?? null;
    return { leader, term, level, nodes: nodes.map(toNodeStatus) };
  }

  /** Waits for a status in which all nodes respond, have the same term, and one is the leader. */
  completeStatus(): Promise<Status> {
    return eventually("all nodes respond, and one is the leader", async () => {
      const status = await this.status();
      const isComplete = status.nodes.every(({ term }) => term === status.term);
      return status.leader !== null && isComplete ? status : null;
    });
  }

  get #nodes(): readonly ClusterNode[] {
    return must(readClusterFile(this.folder), "the folder has a cluster.json").nodes;
  }

  /** Waits until all nodes respond and have applied the same entries. */
  async caughtUp(): Promise<void> {
    await eventually("all nodes have applied the same entries", async () => {
      const { nodes } = await this.status();
      const positions = new Set(nodes.map(({ last, applied }) => `${last} ${applied}`));
      return (nodes.every(({ reachable }) => reachable) && positions.size === 1) || null;
    });
  }

  /** Waits until the cluster has a leader other than `not`, and returns its ID. */
  leader(not: number | null = null): Promise<number> {
    return eventually("a leader", async () => {
      const { leader } = await this.status();
      return leader === not ? null : leader;
    });
  }

  runClusterCommand(...words: readonly string[]): Promise<ExecutableResult> {
    return runExecutable(["cluster", ...words, "--data", this.folder]);
  }

  async pid(id: number): Promise<number> {
    return must(this.#nodes.find((node) => node.id === id)?.pid, `node ${id} runs`);
  }

  /** Waits until the HTTP gateway is running, and returns its process ID. */
  gatewayPid(): Promise<number> {
    const flags = `cluster gateway --http=127.0.0.1:${this.basePort - 1} `;
    return eventually("the HTTP server runs", () => {
      const pid = Number(Bun.spawnSync(["pgrep", "-f", flags]).stdout.toString());
      return pid === 0 || Number.isNaN(pid) ? null : pid;
    });
  }

  /** The command that starts the executable. */
  get executableArgv(): readonly string[] {
    return [executable];
  }

  get secretFile(): string {
    return secretPath(this.folder);
  }

  get keys(): RoleKeys {
    return followSecretFile(this.secretFile);
  }

  /** Opens a client that connects to the cluster's initial nodes. */
  client(): Promise<Client> {
    const nodes = Array.from({ length: this.size }, (_, at) => ({
      id: nodeId(at + 1),
      address: { host: "127.0.0.1", port: this.basePort + at },
    }));
    return Client.open({
      nodes,
      cluster: this.clusterId,
      keys: this.keys,
      datagramBytesMax,
    });
  }

  /** Sends SIGINT to `cluster up` and returns its exit code. */
  interrupt(): Promise<number> {
    this.#supervisor.kill("SIGINT");
    return this.#supervisor.exited;
  }

  async destroy(): Promise<void> {
    const isSupervised = this.#supervisor.exitCode === null && !this.#supervisor.killed;
    this.#supervisor.kill("SIGKILL");
    await this.#supervisor.exited;
    // A stopping node that sees its files disappear waits for a second, and keeps its port meanwhile.
    // A test may have damaged or removed the list of nodes.
    const nodes = isSupervised ? await Promise.try(() => this.#nodes).catch(() => []) : [];
    for (const { pid } of nodes) {
      try {
        if (pid !== null) process.kill(pid, "SIGKILL");
      } catch {
        // The node has already exited.
      }
    }
    rmSync(this.folder, { recursive: true, force: true });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.destroy();
  }
}

export const keyOf = (text: string): string => toBinaryString(encodeUtf8(text));

/** Sends a linearizable request and waits for its result. The timeout defaults to 10 seconds. */
export const request = (
  client: Client,
  operation: Operation,
  how: { withinMs?: number; retryOf?: RequestId | null } = {},
): Promise<RequestResult> =>
  client.request({
    operation,
    consistency: "linearizable",
    deadline: millis(client.now + (how.withinMs ?? 10_000)),
    retryOf: how.retryOf ?? null,
  });

/**
 * Returns a key's value as a string, or null if the key does not exist. Throws if the request
 * fails.
 */
export async function getText(client: Client, key: string): Promise<string | null> {
  const result = await request(client, getOperation(keyOf(key)));
  if (result.kind !== "committed") throw new Error(`get ${key}: ${JSON.stringify(result)}`);
  return result.reply.kind === "found" ? decodeUtf8(result.reply.value) : null;
}

export async function putText(client: Client, key: string, text: string): Promise<void> {
  const condition = { kind: "always" } as const;
  const result = await request(client, putOperation(keyOf(key), encodeUtf8(text), { condition }));
  if (result.kind !== "committed") throw new Error(`put ${key}: ${JSON.stringify(result)}`);
}
