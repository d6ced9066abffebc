/**
 * Measures the quota that results from each memory limit, and the peak memory of three nodes whose
 * store is filled to that quota. This process generates the load. For embedded nodes, the memory of
 * an idle application is subtracted from the peak. Linux only.
 */
import { randomBytes } from "node:crypto";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../../src/base/assert.ts";
import { BoatError, connect } from "../../../src/index.ts";
import { createApplication, findRuntimes, packLibrary } from "../../shared/application.ts";
import { temporaryFolder } from "../../shared/cluster.ts";
import { executable, fail, output, say, stopAtExit } from "../../shared/programs.ts";
import { number } from "../table.ts";
import { memoryOf, peakOf } from "./memory.ts";
import { notMeasured, type Row, row } from "./row.ts";

const mib = 2 ** 20;
const ids = [1, 2, 3] as const;
const watchCount = 200_000;
const options = { timeoutMs: 120_000 };
/** Minimum time for which a follower is paused. It is longer than a leader waits for a follower. */
const pauseMsMin = 3000;

/**
 * The data shapes to test. Tiny keys are written in transactions, which is faster and replaces more
 * versions per byte of log.
 */
const shapes = [
  { name: "tiny keys", value: randomBytes(1), keysPerRequest: 200, writers: 16 },
  { name: "values of 1 MiB", value: randomBytes(mib), keysPerRequest: 1, writers: 16 },
] as const;
type Shape = (typeof shapes)[number];

type Member = { readonly id: number } & Readonly<Record<"peers" | "listen" | "data", string>>;

type Site = {
  readonly name: string;
  /** Returns a node's command line, and the baseline memory of the same process without a node. */
  readonly prepare: () => Promise<Program>;
};
type Program = { readonly words: (member: Member) => string[]; readonly bareBytes: number };

const standalone = (memoryMib: number): Site => ({
  name: `--memory-max ${memoryMib}MiB`,
  prepare: async () => ({
    words: ({ id, peers, listen, data }) => [
      ...[executable, "node", "--id", `${id}`, "--peers", peers, "--data", data, "--insecure"],
      ...["--listen", listen, "--memory-max", `${memoryMib}MiB`],
    ],
    bareBytes: 0,
  }),
});

const programs = {
  "bare.mjs": "setTimeout(() => console.log(process.memoryUsage.rss()), 200);",
  "node.mjs": `
    import { open } from "rusty-boat/embedded";
    const onFailure = (error) => { throw error; };
    await open({ ...JSON.parse(process.argv[2]), onFailure });
    setInterval(() => {}, 1000);`,
};

async function embeddedSites(memoryMib: number): Promise<readonly Site[]> {
  const memoryBytes = memoryMib * mib;
  let application: string | undefined;
  return (await findRuntimes()).map(({ name, path }) => ({
    name: `memoryBytes of ${memoryMib} MiB on ${name}`,
    async prepare() {
      application ??= await createApplication(await packLibrary(), programs);
      const [bare, node] = [join(application, "bare.mjs"), join(application, "node.mjs")];
      return {
        words: (member) => [path, node, JSON.stringify({ ...member, insecure: true, memoryBytes })],
        bareBytes: Number(await output([path, bare])),
      };
    },
  }));
}

type Choice = {
  /** Selects the runs whose name (memory size and shape) contains this, such as "512MiB, tiny". */
  readonly only: string;
  /** If false, only the quotas are measured, which takes just seconds. */
  readonly withPeaks: boolean;
  readonly basePort: number;
};

export async function quotaRows({ only, withPeaks, basePort }: Choice): Promise<readonly Row[]> {
  if (memoryOf(process.pid) === null) return [notMeasured("quota", "needs /proc")];
  const sites = [...(await embeddedSites(128)), ...[200, 512, 1024].map(standalone)];
  const rows: Row[] = [];
  for (const site of sites) {
    for (const shape of withPeaks ? shapes : [null]) {
      const name = shape === null ? site.name : `${site.name}, ${shape.name}`;
      if (!name.includes(only)) continue;
      say(name);
      const run = new Run(await site.prepare(), shape ?? shapes[0], basePort);
      rows.push(
        ...(await run.measure(withPeaks)).map(({ what, measured }) =>
          row(`${name}: ${what}`, measured),
        ),
      );
    }
  }
  return rows;
}

const sized = (value: number): string => `${number(value / mib)} MiB`;
const keyOf = (at: number): string => at.toString(36).padStart(5, "0");
type Boat = Awaited<ReturnType<typeof connect>>;

class Run {
  readonly #rows: Row[] = [];
  readonly #program: Program;
  readonly #shape: Shape;
  readonly #addresses: readonly string[];
  readonly #folder = temporaryFolder();
  readonly #processes = new Map<number, Bun.Subprocess>();
  /** The sequence numbers of the requests that succeeded while the store was being filled. */
  readonly #stored: number[] = [];

  constructor(program: Program, shape: Shape, basePort: number) {
    this.#program = program;
    this.#shape = shape;
    this.#addresses = ids.map((id) => `127.0.0.1:${basePort + id}`);
  }

  async measure(withPeaks: boolean): Promise<readonly Row[]> {
    const kill = (): void => {
      for (const child of this.#processes.values()) child.kill("SIGKILL");
    };
    const cancel = stopAtExit(kill);
    try {
      for (const id of ids) this.#start(id);
      await using boat = await connect({ nodes: this.#addresses, ...options });
      await boat.put("first", "", options);
      await this.#readQuota();
      if (withPeaks) await this.#measurePeaks(boat);
    } finally {
      cancel();
      kill();
      await Promise.all([...this.#processes.values()].map(({ exited }) => exited));
      rmSync(this.#folder, { recursive: true, force: true });
    }
    return this.#rows;
  }

  async #measurePeaks(boat: Boat): Promise<void> {
    const { term } = await boat.status();
    await this.#peak("while it is filled", () => this.#fill(boat));
    // This grows the log to the size of the store, so every node also writes a snapshot.
    await this.#peak("while all keys are overwritten", () => this.#writeAll(boat));
    const { leader, term: termAfter } = await boat.status();
    const follower = (must(leader, "the cluster has a leader") % ids.length) + 1;
    await this.#peak("with a paused follower, and while that catches up", async () => {
      const child = must(this.#processes.get(follower), "the follower runs");
      child.kill("SIGSTOP");
      await Promise.all([this.#writeAll(boat), Bun.sleep(pauseMsMin)]);
      child.kill("SIGCONT");
      await Promise.all([this.#writeAll(boat, 1 / 2), this.#catchUp(boat)]);
    });
    await this.#peak("at a start", async () => {
      const child = must(this.#processes.get(follower), "the follower runs");
      child.kill("SIGKILL");
      await child.exited;
      this.#start(follower);
      await this.#catchUp(boat);
    });
    await this.#peak(`with ${number(watchCount)} watches, during writes`, async () => {
      const watches = Array.from({ length: watchCount }, (_, at) =>
        boat.watch({ key: `watched/${keyOf(at)}` }),
      );
      await Promise.all(watches.map(({ ready }) => ready));
      await this.#writeAll(boat, 1 / 2);
    });
    this.#rows.push(row("elections while it is written", `${termAfter - term}`));
  }

  #start(id: number): void {
    const peers = this.#addresses.map((address, at) => `${ids[at]}=${address}`).join(",");
    const [listen, data] = [this.#addresses[id - 1]!, join(this.#folder, `${id}`)];
    const child = Bun.spawn(this.#program.words({ id, peers, listen, data }), {
      stdout: "ignore",
      stderr: Bun.file(`${data}.log`),
      onExit: (_, code) => {
        if (code !== null) fail(`node ${id} has ended: ${readFileSync(`${data}.log`, "utf8")}`);
      },
    });
    this.#processes.set(id, child);
  }

  /** Waits until the cluster enforces a quota, and records its size. */
  async #readQuota(): Promise<void> {
    const status = [executable, "cluster", "status", "--json", "--nodes"];
    for (; ; await Bun.sleep(200)) {
      const { space } = JSON.parse(await output([...status, this.#addresses.join(",")]));
      if (space?.isEnforced !== true) continue;
      return void this.#rows.push(row("quota", sized(space.quotaBytes)));
    }
  }

  /** Writes new keys until the store is full. */
  #fill(boat: Boat): Promise<void> {
    let next = 0;
    return this.#withWriters(async () => {
      for (let at = next++; ; at = next++) {
        try {
          await this.#write(boat, at);
          this.#stored.push(at);
        } catch (error) {
          if (error instanceof BoatError && error.code === "store-full") return;
          throw error;
        }
      }
    });
  }

  /** Overwrites the given fraction of the keys. */
  #writeAll(boat: Boat, share = 1): Promise<void> {
    const stored = this.#stored;
    let next = 0;
    return this.#withWriters(async () => {
      while (next < share * stored.length) await this.#write(boat, stored[next++]!);
    });
  }

  async #withWriters(write: () => Promise<void>): Promise<void> {
    await Promise.all(Array.from({ length: this.#shape.writers }, write));
  }

  #write(boat: Boat, at: number): Promise<unknown> {
    const { value, keysPerRequest } = this.#shape;
    if (keysPerRequest === 1) return boat.put(keyOf(at), value, options);
    const keys = Array.from({ length: keysPerRequest }, (_, k) => keyOf(at * keysPerRequest + k));
    return boat.txn({ do: keys.map((put) => ({ put, value })) }, options);
  }

  /** Waits until every node has applied all entries that the leader has applied so far. */
  async #catchUp(boat: Boat): Promise<void> {
    const applied = async () => (await boat.status()).nodes.map((node) => node.applied ?? 0);
    const target = Math.max(...(await applied()));
    while (Math.min(...(await applied())) < target) await Bun.sleep(300);
    // A node reports a snapshot's index while still loading it, so also wait for a read from each.
    for (const address of this.#addresses)
      await output([
        ...[executable, "client", "get", "first", "--nodes", address],
        ...["--stale", "--timeout", "60s"],
      ]);
  }

  async #peak(when: string, work: () => Promise<void>): Promise<void> {
    const pids = (): number[] => [...this.#processes.values()].map(({ pid }) => pid);
    for (const pid of pids()) writeFileSync(`/proc/${pid}/clear_refs`, "5");
    const startedAt = performance.now();
    await work();
    const peaks = pids().map((pid) => peakOf(pid) - this.#program.bareBytes);
    const seconds = number((performance.now() - startedAt) / 1000);
    say(`  ${when} (${seconds} s): ${peaks.map(sized).join(", ")}`);
    this.#rows.push(row(`peak of a node ${when}`, sized(Math.max(...peaks))));
  }
}
