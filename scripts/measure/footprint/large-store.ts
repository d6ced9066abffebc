/**
 * Measures the memory and disk use of a cluster with a large store of 4 KiB values. Linux only.
 *
 * It covers filling and overwriting the store, starting a node that needs a snapshot, deleting most
 * keys, and the commands that read the entire store.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../../src/base/assert.ts";
import { connect } from "../../../src/index.ts";
import { secretPath } from "../../../src/platform/secret-file.ts";
import { type Cluster, nodesOf, withCluster } from "../../shared/cluster.ts";
import { output, say } from "../../shared/programs.ts";
import { bytes, number } from "../table.ts";
import { filesOf, memoryOf, peakOf } from "./memory.ts";
import { notMeasured, type Row, row } from "./row.ts";

const mebibyte = 2 ** 20;
const valueBytes = 4096;
const writers = 64;
/** The deletion keeps every Nth key, so that few slabs become completely empty. */
const survivorDistance = 10;

/**
 * The resource usage that docs/operations/memory.md tells operators to expect for a given data
 * size.
 */
const expected = {
  nodeBytes: (dataBytes: number): number => 1.4 * dataBytes + 200 * mebibyte,
  /** Disk space for one snapshot and two log segments. */
  filesBytes: (dataBytes: number): number => 1.25 * dataBytes + 160 * mebibyte,
  shrinkMs: 60_000,
} as const;

const sized = (value: number): string => `${number(value / mebibyte)} MiB`;
const keyOf = (at: number): string => `k/${`${at}`.padStart(8, "0")}`;

export async function largeStoreRows(megabytes: number, basePort: number): Promise<readonly Row[]> {
  if (memoryOf(process.pid) === null) return [notMeasured("large store", "needs /proc")];
  const keys = Math.ceil((megabytes * 1e6) / valueBytes);
  return withCluster({ nodes: 3, basePort }, async (cluster) => {
    const nodes = (await nodesOf(cluster)).map(({ address }) => address);
    const run = new Run(
      cluster,
      keys,
      await connect({ nodes, secretFile: secretPath(cluster.folder) }),
    );
    try {
      await run.measure();
    } finally {
      run.boat.close();
    }
    return run.rows.map(({ what, measured }) => row(`${number(megabytes)} MB: ${what}`, measured));
  });
}

class Run {
  readonly rows: Row[] = [];
  readonly boat: Awaited<ReturnType<typeof connect>>;
  readonly #cluster: Cluster;
  readonly #keys: number;

  constructor(cluster: Cluster, keys: number, boat: Run["boat"]) {
    this.#cluster = cluster;
    this.#keys = keys;
    this.boat = boat;
  }

  async measure(): Promise<void> {
    const value = crypto.getRandomValues(new Uint8Array(valueBytes));
    const options = { timeoutMs: 120_000 };
    const putAll = () => this.#forEachKey((at) => this.boat.put(keyOf(at), value, options));
    await this.#peak("while it is filled", putAll);
    const { id } = must(
      (await nodesOf(this.#cluster)).find(({ role }) => role === "follower"),
      "a follower",
    );
    await this.#control("stop", id);
    await this.#peak("while all keys are overwritten", putAll);
    await this.#peak("while a node starts and receives a snapshot", async () => {
      await this.#control("restart", id);
      await this.#catchUp();
    });
    await this.#commands(id);
    const survivors = Math.ceil(this.#keys / survivorDistance);
    await this.#forEachKey(async (at) => {
      if (at % survivorDistance > 0) return;
      await this.boat.delete({ from: keyOf(at + 1), to: keyOf(at + survivorDistance) }, options);
    });
    await this.#shrink("nine of ten keys", survivors * valueBytes);
    await this.#peak("while a node starts after that", () => this.#restart(id), id);
  }

  async #forEachKey(work: (at: number) => Promise<unknown>): Promise<void> {
    let next = 0;
    const write = async (): Promise<void> => {
      while (next < this.#keys) await work(next++);
    };
    await Promise.all(Array.from({ length: writers }, write));
  }

  #control(command: "stop" | "restart", id: number): Promise<string> {
    const { program, folder } = this.#cluster;
    return output([program, "cluster", command, `${id}`, "--data", folder]);
  }

  async #restart(id: number): Promise<void> {
    await this.#control("stop", id);
    await this.#control("restart", id);
    await this.#catchUp();
  }

  /** Waits until all nodes have applied the same entries and report the same number of keys. */
  async #catchUp(): Promise<void> {
    await this.boat.put("caught-up", "", { timeoutMs: 120_000 });
    for (; ; await Bun.sleep(500)) {
      const nodes = await nodesOf(this.#cluster);
      const isEqual = (field: "applied" | "keys") =>
        new Set(nodes.map((node) => Reflect.get(node, field))).size === 1;
      if (isEqual("applied") && isEqual("keys")) return;
    }
  }

  async #pids(only?: number): Promise<readonly number[]> {
    const nodes = (await nodesOf(this.#cluster)).filter(({ id }) => (only ?? id) === id);
    return nodes.map(({ pid }) => pid).filter((pid) => memoryOf(pid) !== null);
  }

  /** Runs `work` and records the highest peak memory of any node, or of node `only` if given. */
  async #peak(when: string, work: () => Promise<void>, only?: number): Promise<void> {
    for (const pid of await this.#pids()) writeFileSync(`/proc/${pid}/clear_refs`, "5");
    const startedAt = performance.now();
    await work();
    const peaks = (await this.#pids(only)).map(peakOf);
    const seconds = number((performance.now() - startedAt) / 1000);
    say(`${when} (${seconds} s): ${peaks.map(bytes).join(", ")}`);
    this.rows.push(row(`peak of a node ${when}`, sized(Math.max(...peaks))));
  }

  async #commands(id: number): Promise<void> {
    const { program, folder } = this.#cluster;
    const log = join(folder, `node${id}.log`);
    const { applied } = must((await nodesOf(this.#cluster))[0], "a node");
    const commands = {
      "inspect --summary": ["inspect", log, "--summary"],
      "inspect --verify": ["inspect", log, "--verify"],
      "inspect --at": ["inspect", log, "--at", `${applied}`, "--json"],
      "ls --values --json": ["client", "ls", "--values", "--json", "--data", folder],
    };
    for (const [name, words] of Object.entries(commands)) {
      const child = Bun.spawn([program, ...words], { stdout: "ignore" });
      if ((await child.exited) !== 0) throw new Error(`${name} has failed`);
      const peak = must(child.resourceUsage(), "the command has ended").maxRSS;
      say(`${name}: ${bytes(peak)}`);
      this.rows.push(row(`peak of \`${name}\``, sized(peak)));
    }
  }

  /** Waits up to `shrinkMs` for every node's memory and files to shrink to the expected size. */
  async #shrink(deleted: string, dataBytes: number): Promise<void> {
    const pids = await this.#pids();
    const startedAt = performance.now();
    for (; ; await Bun.sleep(1000)) {
      const memory = Math.max(...pids.map((pid) => memoryOf(pid)?.rss ?? 0));
      const files = Math.max(...[1, 2, 3].map((id) => filesOf(this.#cluster.folder, id)));
      const elapsedMs = performance.now() - startedAt;
      const when = `${number(elapsedMs / 1000)} s after ${deleted} were deleted`;
      const hasShrunk =
        memory <= expected.nodeBytes(dataBytes) && files <= expected.filesBytes(dataBytes);
      if (elapsedMs >= expected.shrinkMs || hasShrunk)
        return void this.rows.push(
          row(`memory ${when}`, sized(memory)),
          row(`files ${when}`, sized(files)),
        );
    }
  }
}
