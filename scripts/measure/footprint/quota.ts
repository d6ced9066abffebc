/**
 * Measures the quota that results from each memory limit, and the peak memory of three nodes whose
 * store is filled to that quota. Where possible, each node runs in a memory cgroup of that size,
 * and the run fails if a node is killed. This process generates the load. For embedded nodes, the
 * private memory of an idle application is added to the limit, and its resident memory is
 * subtracted from the peak. Embedded nodes also run with an encrypted backup. Linux only.
 */
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { must } from "../../../src/base/assert.ts";
import { BoatError, connect } from "../../../src/index.ts";
import {
  createApplication,
  findRuntimes,
  packLibrary,
  type Runtime,
} from "../../shared/application.ts";
import { temporaryFolder, temporarySecretFile } from "../../shared/cluster.ts";
import { executable, output, say, stopAtExit } from "../../shared/programs.ts";
import { number } from "../table.ts";
import { type Cgroup, createCgroup } from "./cgroup.ts";
import { memoryOf, peakOf } from "./memory.ts";
import { type Boat, callOptions, queueName, type Shape, shapes, tinyKey } from "./quota-shapes.ts";
import { notMeasured, type Row, row } from "./row.ts";

const mib = 2 ** 20;
const ids = [1, 2, 3] as const;
const watchCount = 200_000;
/** Minimum time for which a follower is paused. It is longer than a leader waits for a follower. */
const pauseMsMin = 3000;
/** What a backup to a folder adds to `memoryBytes`, according to docs/operations/memory.md. */
const folderBackupBytes = 50 * mib;
const backupFolder = "backup";

/**
 * The fraction of the data that is replaced in one phase. It is more than the history holds. Half
 * as many jobs are enough, because a job is written three times.
 */
const turnoverShare = 1 / 4;

type Member = { readonly id: number } & Readonly<
  Record<"peers" | "listen" | "data" | "secretFile", string>
>;

type Site = {
  readonly name: string;
  readonly limitBytes: number;
  /** More than half of the quota, so that a paused follower gets a snapshot instead of the log. */
  readonly longLogBytes: number;
  /** The memory that the manual allows for the node's backup. Undefined if there is no backup. */
  readonly backupBytes?: number;
  /** Returns a node's command line, and the baseline memory of the same process without a node. */
  readonly prepare: () => Promise<Program>;
};
type Program = {
  readonly words: (member: Member) => string[];
  readonly bareBytes: number;
  /** The part of `bareBytes` that is not mapped from files, so the kernel cannot reclaim it. */
  readonly barePrivateBytes: number;
};

const standalone = (memoryMib: number): Site => ({
  name: `--memory-max ${memoryMib}MiB`,
  limitBytes: memoryMib * mib,
  longLogBytes: (3 * memoryMib * mib) / 8,
  prepare: async () => ({
    words: ({ id, peers, listen, data, secretFile }) => [
      ...[executable, "node", "--id", `${id}`, "--peers", peers, "--data", data],
      ...["--listen", listen, "--secret-file", secretFile, "--memory-max", `${memoryMib}MiB`],
    ],
    bareBytes: 0,
    barePrivateBytes: 0,
  }),
});

const programs = {
  "bare.mjs": `
    import { readFileSync } from "node:fs";
    setTimeout(() => console.log(readFileSync("/proc/self/status", "utf8")), 200);`,
  "node.mjs": `
    import { open } from "rusty-boat/embedded";
    const onFailure = (error) => { throw error; };
    await open({ ...JSON.parse(process.argv[2]), onFailure });
    setInterval(() => {}, 1000);`,
};

async function embeddedSites(memoryMib: number): Promise<readonly Site[]> {
  const memoryBytes = memoryMib * mib;
  let application: string | undefined;
  const site = ({ name, path }: Runtime, hasBackup: boolean): Site => ({
    name: `memoryBytes of ${memoryMib} MiB on ${name}${hasBackup ? " with a backup" : ""}`,
    limitBytes: memoryBytes,
    longLogBytes: (3 * memoryBytes) / 8,
    ...(hasBackup && { backupBytes: folderBackupBytes }),
    async prepare() {
      application ??= await createApplication(await packLibrary(), programs);
      const [bare, node] = [join(application, "bare.mjs"), join(application, "node.mjs")];
      const status = await output([path, bare]);
      const bytesOf = (field: string): number =>
        1024 * Number(new RegExp(`^${field}:\\s*(\\d+)`, "m").exec(status)?.[1]);
      const backupKeyFile = join(temporaryFolder(), "key");
      if (hasBackup) await output([executable, "cluster", "backup-key", backupKeyFile]);
      const optionsOf = (member: Member): object => ({
        ...{ ...member, memoryBytes },
        ...(hasBackup && { backup: join(dirname(member.data), backupFolder), backupKeyFile }),
      });
      return {
        words: (member) => [path, node, JSON.stringify(optionsOf(member))],
        bareBytes: bytesOf("VmRSS"),
        barePrivateBytes: bytesOf("RssAnon"),
      };
    },
  });
  const runtimes = await findRuntimes();
  return [false, true].flatMap((hasBackup) => runtimes.map((one) => site(one, hasBackup)));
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
  const sites = [...(await embeddedSites(128)), ...[200, 256, 512, 1024].map(standalone)];
  const rows: Row[] = [];
  for (const site of sites) {
    for (const shape of withPeaks ? shapes : [null]) {
      const name = shape === null ? site.name : `${site.name}, ${shape.name}`;
      if (!name.includes(only)) continue;
      say(name);
      const run = new Run({ ...site, ...(await site.prepare()) }, shape ?? shapes[0]!, basePort);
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

const isStoreFull = (error: unknown): boolean =>
  error instanceof BoatError && error.code === "store-full";

class Run {
  readonly #rows: Row[] = [];
  readonly #program: Site & Program;
  readonly #shape: Shape;
  readonly #addresses: readonly string[];
  readonly #folder = temporaryFolder();
  readonly #secretFile = temporarySecretFile();
  readonly #processes = new Map<number, Bun.Subprocess>();
  readonly #cgroups = new Map<number, Cgroup | null>();
  /** The numbers of the batches that were added, oldest first. */
  readonly #stored: number[] = [];
  #nextBatch = 0;
  #peakBytes = 0;
  #quotaBytes = 0;
  /** Rejected when a node exits by itself, for example because the kernel has killed it. */
  readonly #failure = Promise.withResolvers<never>();

  constructor(program: Site & Program, shape: Shape, basePort: number) {
    this.#program = program;
    this.#shape = shape;
    this.#addresses = ids.map((id) => `127.0.0.1:${basePort + id}`);
  }

  async measure(withPeaks: boolean): Promise<readonly Row[]> {
    const killed: Bun.Subprocess[] = [];
    const kill = (): void => {
      killed.push(...this.#processes.values());
      this.#processes.clear();
      for (const child of killed) child.kill("SIGKILL");
    };
    const cancel = stopAtExit(() => {
      kill();
      this.#removeCgroups();
    });
    try {
      const { barePrivateBytes } = this.#program;
      for (const id of ids)
        this.#cgroups.set(id, createCgroup(`node${id}`, this.#allowedBytes + barePrivateBytes));
      if (this.#cgroups.get(1) === null) say("  without cgroups, which need root and cgroup v1");
      for (const id of ids) this.#start(id);
      await using boat = await connect({
        nodes: this.#addresses,
        secretFile: this.#secretFile,
        ...callOptions,
      });
      await boat.put("first", "", callOptions);
      await this.#readQuota();
      if (withPeaks) await Promise.race([this.#measurePeaks(boat), this.#failure.promise]);
    } finally {
      cancel();
      kill();
      await Promise.all(killed.map(({ exited }) => exited));
      this.#removeCgroups();
      rmSync(this.#folder, { recursive: true, force: true });
    }
    const excessBytes = this.#peakBytes - this.#allowedBytes;
    if (excessBytes > 0) {
      say(`  the peak is ${sized(excessBytes)} above the limit`);
      this.#rows.push(row("PEAK ABOVE THE LIMIT", sized(excessBytes)));
    }
    return this.#rows;
  }

  get #allowedBytes(): number {
    return this.#program.limitBytes + (this.#program.backupBytes ?? 0);
  }

  #removeCgroups(): void {
    for (const cgroup of this.#cgroups.values()) cgroup?.remove();
  }

  async #measurePeaks(boat: Boat): Promise<void> {
    const { term } = await boat.status();
    await this.#peak("while it is filled", () => this.#fill(boat));
    const count = number(this.#stored.length * this.#shape.batchSize);
    if (this.#shape.cacheBatchBytes === undefined) {
      say(`  ${count} fit`);
      this.#rows.push(row("keys or jobs that fit", count));
    }
    await this.#peak("while data is replaced", () => this.#replace(boat));
    if (this.#program.backupBytes !== undefined)
      await this.#peak("during a full copy of the backup", () => this.#forceFullCopy());
    let status = await boat.status();
    for (; status.leader === null; status = await boat.status()) await Bun.sleep(300);
    const follower = (status.leader % ids.length) + 1;
    await this.#peak("with a paused follower, and while that catches up", async () => {
      const child = must(this.#processes.get(follower), "the follower runs");
      child.kill("SIGSTOP");
      await Promise.all([this.#replace(boat), Bun.sleep(pauseMsMin)]);
      await this.#lengthenLog(boat);
      child.kill("SIGCONT");
      await Promise.all([this.#replace(boat), this.#catchUp(boat)]);
      const state = await this.#run([
        "cluster",
        "show",
        `${follower}`,
        "--full",
        "--timeout",
        "20s",
      ]);
      if (!/snapshot-receives [1-9]/.test(state)) throw new Error("no snapshot was transferred");
    });
    await this.#peak("at a start", async () => {
      const child = must(this.#processes.get(follower), "the follower runs");
      this.#processes.delete(follower);
      child.kill("SIGKILL");
      await child.exited;
      this.#start(follower);
      await this.#catchUp(boat);
    });
    await this.#peak(`with ${number(watchCount)} watches, during writes`, async () => {
      const watches = Array.from({ length: watchCount }, (_, at) =>
        boat.watch({ key: `watched/${tinyKey(at)}` }),
      );
      await Promise.all(watches.map(({ ready }) => ready));
      await this.#replace(boat);
    });
    this.#rows.push(row("elections while it is written", `${status.term - term}`));
  }

  #start(id: number): void {
    const peers = this.#addresses.map((address, at) => `${ids[at]}=${address}`).join(",");
    const [listen, data] = [this.#addresses[id - 1]!, join(this.#folder, `${id}`)];
    const words = this.#program.words({ id, peers, listen, data, secretFile: this.#secretFile });
    const child = Bun.spawn(this.#cgroups.get(id)?.enclose(words) ?? words, {
      stdout: "ignore",
      stderr: Bun.file(`${data}.log`),
      onExit: (exited, code, signal) => {
        if (this.#processes.get(id) !== exited) return;
        const log = readFileSync(`${data}.log`, "utf8").slice(-2000);
        this.#failure.reject(new Error(`node ${id} has ended (${code ?? signal}): ${log}`));
      },
    });
    this.#processes.set(id, child);
  }

  /** Runs a command of the executable against these nodes, and returns its output. */
  #run(command: readonly string[], nodes: readonly string[] = this.#addresses): Promise<string> {
    const target = ["--nodes", nodes.join(","), "--secret-file", this.#secretFile];
    return output([executable, ...command, ...target]);
  }

  /** Waits until the cluster enforces a quota, and records its size. */
  async #readQuota(): Promise<void> {
    const status = ["cluster", "status", "--json", "--timeout", "20s"];
    for (; ; await Bun.sleep(200)) {
      const { space } = JSON.parse(await this.#run(status));
      if (space?.isEnforced !== true) continue;
      this.#quotaBytes = space.quotaBytes;
      say(`  quota: ${sized(space.quotaBytes)}`);
      return void this.#rows.push(row("quota", sized(space.quotaBytes)));
    }
  }

  /** Adds new batches until the store is full. */
  #fill(boat: Boat): Promise<void> {
    const { cacheBatchBytes } = this.#shape;
    if (cacheBatchBytes !== undefined) return this.#fillCache(boat, cacheBatchBytes);
    return this.#withWriters(async () => {
      for (;;) {
        const batch = this.#nextBatch++;
        try {
          await this.#shape.add(boat, batch);
          this.#stored.push(batch);
        } catch (error) {
          if (isStoreFull(error)) return;
          throw error;
        }
      }
    });
  }

  /** Writes as much as the quota to a cache, beside other data that takes the rest of the quota. */
  async #fillCache(boat: Boat, batchBytes: number): Promise<void> {
    if (this.#nextBatch === 0)
      for (let at = 0; at < this.#quotaBytes / 4 / mib; at++)
        await boat.put(tinyKey(at), randomBytes(mib), callOptions);
    const end = this.#nextBatch + this.#quotaBytes / batchBytes;
    await this.#withWriters(async () => {
      while (this.#nextBatch < end) await this.#shape.add(boat, this.#nextBatch++);
    });
  }

  /** Replaces the oldest part of the data. The store is full again afterward. */
  async #replace(boat: Boat): Promise<void> {
    const { add, turnover, batchSize } = this.#shape;
    const share = turnover === "work" ? turnoverShare / 2 : turnoverShare;
    const batches = this.#stored.splice(0, Math.ceil(share * this.#stored.length));
    if (turnover === "overwrite") this.#stored.push(...batches);
    if (turnover === "work") await completeJobs(boat, batches.length * batchSize);
    else {
      const change = turnover === "overwrite" ? add : turnover;
      await this.#withWriters(async () => {
        while (batches.length > 0) await change(boat, batches.shift()!);
      });
    }
    if (turnover !== "overwrite") await this.#fill(boat);
  }

  /**
   * Sends large puts until the log is longer than a leader keeps for a paused follower. The full
   * store refuses them, but they still pass through the streams and the log.
   */
  #lengthenLog(boat: Boat): Promise<void> {
    const value = randomBytes(mib);
    let leftBytes = this.#program.longLogBytes;
    return this.#withWriters(async () => {
      while (leftBytes > 0) {
        leftBytes -= value.length;
        await boat.put("large", value, callOptions).catch((error: unknown) => {
          if (!isStoreFull(error)) throw error;
        });
      }
    });
  }

  async #withWriters(write: () => Promise<void>): Promise<void> {
    await Promise.all(Array.from({ length: this.#shape.writers }, write));
  }

  /** Removes the backup's full copies, and waits until the leader has written a new one. */
  async #forceFullCopy(): Promise<void> {
    const folder = join(this.#folder, backupFolder);
    const fullCopies = (): string[] =>
      readdirSync(folder).filter((name) => name.endsWith(".full.age"));
    for (const name of fullCopies()) rmSync(join(folder, name));
    for (const endAt = performance.now() + callOptions.timeoutMs; fullCopies().length === 0;) {
      if (performance.now() > endAt) throw new Error("the backup has not written a full copy");
      await Bun.sleep(300);
    }
  }

  /** Waits until every node has applied all entries that the leader has applied so far. */
  async #catchUp(boat: Boat): Promise<void> {
    const applied = async () => (await boat.status()).nodes.map((node) => node.applied ?? 0);
    const target = Math.max(...(await applied()));
    while (Math.min(...(await applied())) < target) await Bun.sleep(300);
    // A node reports a snapshot's index while still loading it, so also wait for a read from each.
    for (const address of this.#addresses)
      await this.#run(["client", "get", "first", "--stale", "--timeout", "60s"], [address]);
  }

  async #peak(when: string, work: () => Promise<void>): Promise<void> {
    const pids = (): number[] => [...this.#processes.values()].map(({ pid }) => pid);
    for (const pid of pids()) writeFileSync(`/proc/${pid}/clear_refs`, "5");
    const startedAt = performance.now();
    await work();
    const peaks = pids().map((pid) => peakOf(pid) - this.#program.bareBytes);
    this.#peakBytes = Math.max(this.#peakBytes, ...peaks);
    const seconds = number((performance.now() - startedAt) / 1000);
    say(`  ${when} (${seconds} s): ${peaks.map(sized).join(", ")}`);
    this.#rows.push(row(`peak of a node ${when}`, sized(Math.max(...peaks))));
  }
}

async function completeJobs(boat: Boat, count: number): Promise<void> {
  const done = Promise.withResolvers<void>();
  let left = count;
  const handle = (): void => {
    if (--left === 0) done.resolve();
  };
  const worker = await boat.queue(queueName).work(handle, { concurrency: 500 });
  await done.promise;
  await worker.stop();
}
