/**
 * Measures a snapshot transfer from the leader to a new node on the fourth host. It runs on a fast
 * link, and through a bottleneck shared with the heartbeats to the other two voters.
 */
import { existsSync, readdirSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { nodeId } from "../../../src/base/ids.ts";
import { completeSnapshotNames, snapshotNames } from "../../../src/storage/file-names.ts";
import { usualBasePort, usualLoad } from "../../shared/cluster.ts";
import { prepareGoProgram } from "../../shared/go-programs.ts";
import type { Child, Conditions, Host, Traffic } from "../../shared/hosts.ts";
import { outputOf, say } from "../../shared/programs.ts";
import { type Row, row } from "../footprint/row.ts";
import { type BoatCluster, clientHostId, figuresOf } from "../systems.ts";
import { bytes, number } from "../table.ts";
import { formatLink, type Group, type Testbed, waitUntilQuiet } from "./testbed.ts";

type Case = {
  readonly name: string;
  readonly link: Conditions;
  /** If set, a TCP connection with this congestion control algorithm competes for the link. */
  readonly beside?: "bbr" | "cubic";
};

type Options = {
  readonly snapshotBytes: number;
  /** Time limit for a transfer. After it, the rate is computed from the bytes received so far. */
  readonly seconds: number;
  readonly queueMs: number;
};

const snapshotEvery = 5000;
const valueBytes = 64 << 10;
const pollMs = 10;
/**
 * The threshold for detecting the start of a transfer. Joining sends a node fewer bytes than this,
 * and the first round trip of a snapshot sends it more.
 */
const joinBytesMax = 8 << 10;
const tcpSeconds = 3;
/**
 * The head start that lets the TCP connection saturate the bottleneck before the snapshot begins.
 */
const tcpLeadMs = 1000;

export function snapshotGroup(options: Options): Group<Case> {
  const { queueMs } = options;
  const links = [2, 20].flatMap((roundTripMs) => [
    { roundTripMs },
    { roundTripMs, lossPercent: 1 },
  ]);
  const narrow = { roundTripMs: 20, megabitsPerSecond: 100, queueMs };
  return {
    cases: [
      ...links.map((link) => ({ name: `snapshot, ${formatLink(link)}`, link })),
      { name: "bottleneck, alone", link: narrow },
      { name: "bottleneck, beside BBR", link: narrow, beside: "bbr" },
      { name: "bottleneck, beside CUBIC", link: narrow, beside: "cubic" },
    ],
    nodeFlags: ["--snapshot-every", `${snapshotEvery}`],
    async prepare(testbed) {
      const tcp = await prepareGoProgram(join(import.meta.dir, "..", "go", "tcp"));
      if (tcp.kind === "unavailable") throw new Error(tcp.reason);
      await fill(testbed, options.snapshotBytes);
      const transfers = new Transfers(testbed, join(tcp.folder, "tcp"), options.seconds);
      return (one) =>
        one.link.megabitsPerSecond === undefined
          ? transfers.compareWithTcp(one)
          : transfers.shareBottleneck(one);
    },
  };
}

type Status = {
  readonly leader: number;
  readonly term: number;
  readonly nodes: readonly { id: number; commit: number; snapshot: number }[];
};

/** Polls the cluster status until there is a leader and `isReady` returns true. */
async function statusOf(
  cluster: BoatCluster,
  isReady: (status: Status) => boolean = () => true,
): Promise<Status> {
  const deadline = performance.now() + 60_000;
  for (;;) {
    const text = await cluster.run("cluster", "status", "--json").catch(String);
    const status = text.startsWith("{") ? JSON.parse(text) : null;
    if (status?.leader != null && isReady(status)) return status;
    if (performance.now() > deadline) throw new Error(`the cluster is not ready: ${text}`);
    await Bun.sleep(200);
  }
}

/**
 * Writes about `snapshotBytes` of data, and waits until every node has a snapshot of at least half
 * of it. A full snapshot is not guaranteed, because a node rewrites a large store only after an
 * equal volume of changes.
 */
async function fill({ cluster, network }: Testbed, snapshotBytes: number): Promise<void> {
  say(`writing ${bytes(snapshotBytes)} for the snapshot`);
  const large = { ...usualLoad, clients: 4, valueBytes, keys: 1_000_000 };
  const ops = Math.ceil((1.05 * snapshotBytes) / valueBytes);
  const { errors } = await figuresOf(cluster.generator(large, { ops, timeoutMs: 30_000 }));
  if (errors > 0) throw new Error(`${errors} of ${ops} puts have failed`);
  const filled = Math.max(...(await statusOf(cluster)).nodes.map(({ commit }) => commit));
  await figuresOf(cluster.generator(usualLoad, { ops: snapshotEvery, timeoutMs: 30_000 }));
  await statusOf(cluster, ({ nodes }) => nodes.every(({ snapshot }) => snapshot >= filled / 2));
  await waitUntilQuiet(network);
}

const megabytes = (bytesPerSecond: number): string => `${number(bytesPerSecond / 1e6)} MB/s`;

type Transfer = {
  readonly bytesPerSecond: number;
  readonly description: string;
  /**
   * The fraction of the bytes received by the new node's host during the transfer that were UDP.
   */
  readonly share: number;
};

class Transfers {
  readonly #testbed: Testbed;
  readonly #tcpProgram: string;
  readonly #seconds: number;
  #nextId = clientHostId;

  constructor(testbed: Testbed, tcpProgram: string, seconds: number) {
    this.#testbed = testbed;
    this.#tcpProgram = tcpProgram;
    this.#seconds = seconds;
  }

  async compareWithTcp({ name, link }: Case): Promise<readonly Row[]> {
    const { network, cluster } = this.#testbed;
    const status = await statusOf(cluster);
    await network.setConditions(link);
    const tcp = this.#startTcp(network.host(status.leader), "bbr", tcpSeconds);
    const tcpRate = Number(await tcp.result.finally(tcp.stop));
    await waitUntilQuiet(network);
    const { bytesPerSecond, description } = await this.#transfer(status);
    const ratio = bytesPerSecond / tcpRate;
    const measured = `${description}; TCP ${megabytes(tcpRate)}; ratio ${ratio.toFixed(2)}`;
    return [row(name, measured)];
  }

  async shareBottleneck({ name, link, beside }: Case): Promise<readonly Row[]> {
    const { network, cluster } = this.#testbed;
    const before = await statusOf(cluster);
    await network.setConditions(link);
    const tcp = beside && this.#startTcp(network.host(before.leader), beside, 3600);
    try {
      if (tcp) await Promise.race([Bun.sleep(tcpLeadMs), tcp.result]);
      const { description, share } = await this.#transfer(before, tcp?.stop);
      const elections = (await statusOf(cluster)).term - before.term;
      return [
        tcp
          ? row(`${name}: share`, `${Math.round(100 * share)} %; ${description}`)
          : row(name, description),
        row(`${name}: elections`, `${elections}`),
      ];
    } finally {
      tcp?.stop();
    }
  }

  /**
   * Starts a TCP transfer. `result` resolves to the receiver's rate in bytes per second, and
   * rejects if the sender fails.
   */
  #startTcp(from: Host, congestion: string, seconds: number) {
    const to = this.#testbed.network.host(clientHostId);
    const address = `${to.ip}:${usualBasePort}`;
    const receiver = to.start([this.#tcpProgram, "-receive", address, "-duration", `${seconds}s`]);
    const sender = from.start([this.#tcpProgram, "-send", address, "-congestion", congestion]);
    const received = outputOf(receiver, ["the TCP receiver"]);
    const result = Promise.race([
      received,
      outputOf(sender, ["the TCP sender"]).then(() => received),
    ]);
    const stop = (): void => {
      for (const child of [receiver, sender]) child.kill("SIGKILL");
    };
    return { result, stop };
  }

  /**
   * Adds a node and measures its snapshot transfer. Then calls `onEnd`, clears the link conditions
   * and removes the node.
   */
  async #transfer(status: Status, onEnd?: () => void): Promise<Transfer> {
    const { network, cluster } = this.#testbed;
    const { leader } = status;
    const names = readdirSync(cluster.folderOf(leader));
    const file = completeSnapshotNames(nodeId(leader), names).at(-1)!;
    const totalBytes = statSync(join(cluster.folderOf(leader), file)).size;
    const id = this.#nextId++;
    const before = await this.#sample(id);
    const learner = cluster.startLearner(id, network.host(clientHostId));
    try {
      return await this.#watch({ id, learner, before, totalBytes });
    } finally {
      onEnd?.();
      learner.kill("SIGKILL");
      await learner.exited;
      await network.setConditions({});
      await cluster.run("cluster", "remove", `${id}`).catch((error) => say(`${error}`));
      rmSync(cluster.folderOf(id), { recursive: true, force: true });
    }
  }

  /**
   * Times a transfer from the snapshot's first packets until the node has written the last byte.
   */
  async #watch(transfer: {
    readonly id: number;
    readonly learner: Child;
    readonly before: Sample;
    readonly totalBytes: number;
  }): Promise<Transfer> {
    const { id, learner, before, totalBytes } = transfer;
    let first = before;
    let last = before;
    while (last.fileBytes < totalBytes && last.atMs - first.atMs < 1000 * this.#seconds) {
      await Bun.sleep(pollMs);
      if (learner.exitCode !== null) throw new Error("the new node has ended");
      last = await this.#sample(id);
      if (last.receivedUdp - before.receivedUdp > joinBytesMax) continue;
      first = last;
      if (last.atMs - before.atMs > 20_000) throw new Error("no snapshot was sent within 20 s");
    }
    const bytesPerSecond = (1000 * last.fileBytes) / (last.atMs - first.atMs);
    const part = last.fileBytes < totalBytes ? `${bytes(last.fileBytes)} of ` : "";
    const udp = last.receivedUdp - first.receivedUdp;
    return {
      bytesPerSecond,
      description: `${megabytes(bytesPerSecond)} (${part}${bytes(totalBytes)})`,
      share: udp / (udp + last.receivedTcp - first.receivedTcp),
    };
  }

  async #sample(id: number): Promise<Sample> {
    const traffic = (await this.#testbed.network.traffic())[clientHostId - 1]!;
    const folder = this.#testbed.cluster.folderOf(id);
    const names = existsSync(folder) ? snapshotNames(nodeId(id), readdirSync(folder)) : [];
    // A file can disappear here, because the node renames it when it is complete.
    const sizes = names.map(
      (name) => statSync(join(folder, name), { throwIfNoEntry: false })?.size ?? 0,
    );
    return { ...traffic, atMs: performance.now(), fileBytes: Math.max(0, ...sizes) };
  }
}

type Sample = Traffic & { readonly atMs: number; readonly fileBytes: number };
