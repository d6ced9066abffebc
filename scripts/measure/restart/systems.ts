/** The systems that `measure restart` compares. Each is a single server that syncs every write. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { type Boat, connect } from "../../../src/index.ts";
import { temporaryFolder, temporarySecretFile } from "../../shared/cluster.ts";
import { basePort, etcdWords, freePort, waitUntilHealthy } from "../../shared/etcd-servers.ts";
import { prepareEtcd } from "../../shared/go-programs.ts";
import { executable, output } from "../../shared/programs.ts";
import { jobData, queueName } from "../footprint/quota-shapes.ts";
import { prepareBullmq, valkeyWords } from "../valkey.ts";

/** Adds and counts items. An item is a job or a key, and is identified by its number. */
type Calls = {
  readonly add: (item: number) => Promise<unknown>;
  readonly addMany: (items: readonly number[]) => Promise<unknown>;
  readonly count: () => Promise<number>;
};

export type Client = Calls & { readonly close: () => void };

export type System = {
  readonly kind: "available";
  readonly name: string;
  /** The server's command line. Running it again reopens the same data. */
  readonly words: readonly string[];
  /** Creates a client. If the server is still starting, the client waits for it. */
  readonly connect: () => Promise<Client>;
};

export type Peer = System | { readonly kind: "unavailable"; readonly reason: string };

const host = "127.0.0.1";
const ports = { boat: basePort, valkey: basePort + 1, etcd: basePort + 2, etcdPeers: basePort + 3 };
const timeoutMs = 300_000;
/** The retry interval of ioredis. Its default backoff would add to Valkey's time away. */
const retryMs = 20;

const prefix = "key/";
/** The first key after all keys with the prefix. */
const prefixEnd = "key0";
const value = "v".repeat(100);

function boatSystem(callsOf: (boat: Boat) => Calls): System {
  const address = `${host}:${ports.boat}`;
  const secretFile = temporarySecretFile();
  return {
    kind: "available",
    name: "rusty-boat",
    words: [
      ...[executable, "node", "--id", "1", "--listen", address],
      ...["--data", temporaryFolder(), "--secret-file", secretFile],
    ],
    async connect() {
      const boat = await connect({ nodes: address, secretFile, timeoutMs });
      return { ...callsOf(boat), close: () => boat.close() };
    },
  };
}

export const boatJobs = (optionsOf: (item: number) => { readonly group?: string }): System =>
  boatSystem((boat) => {
    const queue = boat.queue(queueName);
    return {
      add: (item) => queue.add(jobData(item), optionsOf(item)),
      addMany: (items) =>
        queue.addMany(items.map((item) => ({ data: jobData(item), ...optionsOf(item) }))),
      count: async () => (await queue.counts()).waiting,
    };
  });

export const boatKeys = (): System =>
  boatSystem((boat) => ({
    add: (item) => boat.put(prefix + item, value),
    addMany: (items) => boat.txn({ do: items.map((item) => ({ put: prefix + item, value })) }),
    count: () => boat.count({ prefix }),
  }));

async function versionOf(program: string): Promise<string> {
  return /\d+\.\d+\.\d+/.exec(await output([program, "--version"]))?.[0] ?? "(unknown version)";
}

export async function bullmqJobs(): Promise<Peer> {
  const bullmq = await prepareBullmq();
  if (bullmq.kind === "unavailable") return bullmq;
  const require = createRequire(bullmq.module);
  const { Queue } = require("bullmq");
  const { Redis } = require("ioredis");
  const port = freePort(ports.valkey);
  return {
    kind: "available",
    name: `BullMQ on Valkey ${await versionOf("valkey-server")}`,
    words: valkeyWords(host, port),
    async connect() {
      const connection = new Redis(port, host, {
        retryStrategy: () => retryMs,
        maxLoadingRetryTime: retryMs,
        maxRetriesPerRequest: timeoutMs / retryMs,
      });
      // Connections are refused until the server listens. A call that fails still rejects.
      connection.on("error", () => {});
      await connection.ping();
      const queue = new Queue(queueName, { connection });
      return {
        add: (item) => queue.add("job", jobData(item)),
        addMany: (items) =>
          queue.addBulk(items.map((item) => ({ name: "job", data: jobData(item) }))),
        count: () => queue.getWaitingCount(),
        close: () => connection.disconnect(),
      };
    },
  };
}

/** Uses the etcd in `folder`. Without a folder, it builds the version that the other scripts use. */
export async function etcdKeys(folder: string | undefined): Promise<Peer> {
  if (folder === undefined) {
    const built = await prepareEtcd();
    return built.kind === "available" ? etcdKeys(built.folder) : built;
  }
  const program = join(folder, "etcd");
  if (Bun.which(program) === null)
    return { kind: "unavailable", reason: `${program} is not an executable` };
  const address = `${host}:${freePort(ports.etcd)}`;
  const member = { name: "node1", address, peerUrl: `http://${host}:${freePort(ports.etcdPeers)}` };
  return {
    kind: "available",
    name: `etcd ${await versionOf(program)}`,
    words: etcdWords(folder, member, [member]),
    async connect() {
      await waitUntilHealthy(address);
      return { ...etcdCalls(address), close: () => {} };
    },
  };
}

function etcdCalls(address: string): Calls {
  async function post(call: string, request: object): Promise<string> {
    const body = JSON.stringify(request);
    const response = await fetch(`http://${address}/v3/kv/${call}`, { method: "POST", body });
    const text = await response.text();
    if (!response.ok) throw new Error(`etcd has refused a ${call} request: ${text}`);
    return text;
  }
  const putOf = (item: number): object => ({ key: btoa(prefix + item), value: btoa(value) });
  const range = { key: btoa(prefix), range_end: btoa(prefixEnd), count_only: true };
  return {
    add: (item) => post("put", putOf(item)),
    addMany: (items) =>
      post("txn", { success: items.map((item) => ({ request_put: putOf(item) })) }),
    count: async () => Number(JSON.parse(await post("range", range)).count ?? 0),
  };
}
