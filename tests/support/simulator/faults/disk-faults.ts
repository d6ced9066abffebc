/**
 * Injects disk faults and checks how servers react. A server must stop on an I/O error, detect
 * damage at startup, and reject another server's files. A wiped server must be rejected by its
 * peers.
 *
 * The expected outcome of corruption depends on where it is:
 *
 * - If a later record proves that the bytes were durable, the server must detect the damage.
 * - In the tail of the journal, damage looks like a torn write, so the server truncates the tail
 *   and loses acknowledged entries. This fault is injected only if enough other servers have those
 *   entries.
 * - If the location file shows that the end of the journal is missing, the server must refuse to
 *   start.
 *
 * A read that returns wrong bytes only once must have no effect at all. A leader that cannot read
 * its journal back must send no wrong entries, and must keep running.
 */
import { assert, must } from "../../../../src/base/assert.ts";
import { bytesEqual } from "../../../../src/base/bytes.ts";
import { addMs, type Millis, millis, type NodeId } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import { majority } from "../../../../src/raft/quorum.ts";
import {
  type DiskFault,
  misread,
  misreadStyles,
  sectorBytes,
} from "../../../../src/simulator/disk.ts";
import { pick, randomBytes } from "../../../../src/simulator/distributions.ts";
import type { CrashPoint, SimServer } from "../../../../src/simulator/server.ts";
import { DiskError } from "../../../../src/storage/disk.ts";
import { activeSegmentName, closedSegmentNames } from "../../../../src/storage/file-names.ts";
import { countHistorySegments } from "../../../../src/storage/history-segments.ts";
import { batchHeaderRecordBytes } from "../../../../src/storage/record.ts";
import {
  fileSource,
  findDurabilityHeader,
  type LocatedRecord,
  RecordReader,
} from "../../../../src/storage/record-reader.ts";
import { salvageJournal } from "../../../../src/storage/salvage.ts";
import { findRemainingSegments } from "../../../../src/storage/segment-files.ts";
import { filesOf, recordedEnd } from "../../../../src/upgrade/detect-format.ts";
import { exponential, sample, withFlippedBit } from "../chance.ts";
import { Violation } from "../checkers/invariants.ts";
import type { ScheduledFaultKind } from "../plan.ts";
import type { World } from "../world.ts";

type DiskFaultKind = Extract<
  ScheduledFaultKind,
  | "crash-point"
  | "disk-cut"
  | "slow-disk"
  | "disk-stall"
  | "sync-error"
  | "disk-full"
  | "bit-rot"
  | "lost-tail"
  | "lost-end"
  | "misread"
  | "wipe"
  | "swap"
>;

/** The pending faults for one disk. All times are on the simulation clock. */
type PendingDiskFaults = {
  /** The number of disk operations until the power is cut, or 0 if no power cut is scheduled. */
  powerCutIn: number;
  nextSyncFails: boolean;
  diskFullIn: number;
  diskFullUntil: Millis;
  slowdown: number;
  slowUntil: Millis;
  stallMs: number;
  powerCutAt: CrashPoint | null;
  /**
   * Set if the disk was corrupted while the server was down. `undo` restores the bytes, and is null
   * if the corruption is permanent.
   */
  corruption: { readonly undo: RestoreBytes | null } | null;
  /**
   * The progress of the journal repair. "started" means that the server is requesting the lost data
   * from its peers, and "failed" means that no peer had it.
   */
  repair: "not-tried" | "started" | "failed";
  isTailLost: boolean;
  /** True if one read during the next startup will return wrong bytes. */
  misreadsAtStart: boolean;
};

export class DiskFaultInjector {
  /** If false, no disk has space to keep entries for a lagging follower. */
  hasSpareSpace = true;
  readonly #world: World;
  readonly #electionTimeoutMs: number;
  readonly #pending: ReadonlyMap<NodeId, PendingDiskFaults>;
  readonly #random: Random;
  /** Whether some reads of the journals of running servers go wrong. */
  #hasBadReads: boolean;

  constructor(world: World) {
    this.#world = world;
    this.#electionTimeoutMs = world.plan.timing.electionMsMax;
    this.#random = world.randomStream("disk");
    this.#hasBadReads = world.plan.faultRates.misread > 0;
    this.#pending = new Map(world.servers.map(({ id }) => [id, noPendingFaults()]));
    for (const server of world.servers) {
      const pending = this.#pendingFor(server);
      server.disk.faults = ({ kind }) => this.#faultFor(pending, kind);
      server.shouldCrashAt = (crashPoint) => this.#shouldCrashAt(pending, crashPoint);
      server.nextSyncMs = () => this.#nextSyncMs(pending);
      // A disk that another program has filled has nothing to spare for lagging followers.
      server.spareDiskBytes = () =>
        this.hasSpareSpace && server.capacity?.diskBytes !== 0 ? Infinity : -Infinity;
      server.hooks.push({
        beforeRead: (file) => this.#disturbJournalRead(server, file),
        onRepaired: () => this.#onRepaired(server),
        onStop: ({ details }) => {
          if (details.code === "journal-unrepairable") pending.repair = "failed";
        },
      });
    }
  }

  /** Clears all pending faults except corruption. */
  stop(): void {
    this.#hasBadReads = false;
    for (const server of this.#world.servers) {
      const pending = this.#pendingFor(server);
      const { corruption, repair } = pending;
      Object.assign(pending, noPendingFaults(), { corruption, repair });
    }
  }

  #shouldCrashAt(pending: PendingDiskFaults, crashPoint: CrashPoint): boolean {
    if (pending.powerCutAt !== crashPoint) return false;
    pending.powerCutAt = null;
    this.#world.coverage.add("crash-points");
    return true;
  }

  #nextSyncMs(pending: PendingDiskFaults): number {
    const { stallMs } = pending;
    pending.stallMs = 0;
    if (stallMs > 0) return stallMs;
    const { syncMs } = this.#world.plan;
    if (pending.slowUntil <= this.#world.now) return syncMs;
    return Math.ceil(Math.min((syncMs + 1) * pending.slowdown, this.#electionTimeoutMs));
  }

  inject(kind: DiskFaultKind, server: SimServer, random: Random): void {
    const pending = this.#pendingFor(server);
    this.#world.recordEvent(kind, `n${server.id}`);
    switch (kind) {
      case "crash-point":
        pending.powerCutAt = pick(random, ["after-step", "after-send", "after-write"]);
        return;
      case "disk-cut":
        pending.powerCutIn = 1 + random.below(6);
        return;
      case "slow-disk":
        this.#world.coverage.add("slow-disks");
        pending.slowdown = 10 ** (1 + random.below(3));
        pending.slowUntil = this.#afterMs(exponential(random, 3 * this.#electionTimeoutMs));
        return;
      case "disk-stall":
        this.#world.coverage.add("disk-stalls");
        pending.stallMs = Math.ceil(this.#electionTimeoutMs * (1 + random.below(4)));
        return;
      case "sync-error":
        pending.nextSyncFails = true;
        return;
      case "disk-full":
        pending.diskFullIn = 1 + random.below(6);
        return;
      case "bit-rot":
      case "lost-tail":
        return this.#damageDisk(kind, server, random);
      case "lost-end":
        return this.#loseEnd(server, random);
      case "misread":
        pending.misreadsAtStart = true;
        return this.#world.crash(server, random);
      case "wipe":
        return random.below(4) === 0 ? this.#wipeMajority(random) : this.#wipe(server);
      case "swap":
        return this.#swapDisks(server, pick(random, this.#world.servers));
    }
  }

  /**
   * Makes the disk reject all writes as if it were full, for `ms` or until fault injection stops.
   */
  fill(server: SimServer, ms: number): void {
    this.#pendingFor(server).diskFullUntil = this.#afterMs(ms);
  }

  /** Returns true if the server's disk is corrupted and will not be restored. */
  isCorruptedPermanently(server: SimServer): boolean {
    return this.#pendingFor(server).corruption?.undo === null;
  }

  /**
   * Starts a stopped server, and checks that the outcome is consistent with the faults injected
   * into its disk.
   */
  start(server: SimServer): "runs" | "down" | "gone" {
    if (server.repairer !== null) return "runs";
    const pending = this.#pendingFor(server);
    const { corruption } = pending;
    if (corruption !== null && pending.repair === "failed")
      return this.#onStartRefused(server, corruption.undo);
    if (pending.misreadsAtStart) this.#misreadOnce(server);
    const outcome = this.#world.start(server);
    if (outcome.kind === "power-cut") return "down";
    if (outcome.kind === "repairing") {
      if (corruption === null)
        throw new Violation("I22", `n${server.id} repairs an undamaged disk`);
      pending.repair = "started";
      return "runs";
    }
    if (outcome.kind === "started") {
      // A power cut may have interrupted a repair that had finished everything but the renames.
      if (corruption !== null && pending.repair === "started") this.#onRepaired(server);
      else if (corruption !== null) {
        throw new Violation("I22", `n${server.id} starts on a damaged disk`);
      }
      if (pending.isTailLost) this.#world.coverage.add("lost-tails");
      pending.isTailLost = false;
      return "runs";
    }
    const { code } = outcome;
    if (code === "disk-full" || code === "disk-failed") return "down";
    if (code !== "log-damaged" || corruption === null) {
      throw new Violation("I22", `n${server.id} refuses to start on an undamaged disk: ${code}`);
    }
    return this.#onStartRefused(server, corruption.undo);
  }

  #disturbJournalRead({ disk }: SimServer, file: string): void {
    const random = this.#random;
    if (!this.#hasBadReads || !file.endsWith(".log") || random.below(2) === 0) return;
    disk.misreads = ({ bytes }) => {
      // The checkers read the same disk.
      disk.misreads = null;
      if (random.below(3) === 0) throw new DiskError({ code: "io", operation: "read", file });
      return misread(pick(random, misreadStyles), bytes, random.below(bytes.length));
    };
  }

  #misreadOnce(server: SimServer): void {
    const random = this.#random;
    const wrongAt = server.disk.readCount + 1 + random.below(16);
    this.#pendingFor(server).misreadsAtStart = false;
    server.disk.misreads = ({ count, bytes }) => {
      if (count !== wrongAt || bytes.length === 0) return bytes;
      this.#world.coverage.add("misreads");
      return misread(pick(random, misreadStyles), bytes, random.below(bytes.length));
    };
  }

  /**
   * Crashes the server and drops journal writes that its location file records as durable. Checks
   * that the server refuses to start, and then restores the writes.
   */
  #loseEnd(server: SimServer, random: Random): void {
    const world = this.#world;
    if (server.replica === null || world.downReasons.has(server.id)) return;
    this.#clearFaults(server);
    world.crash(server, random);
    const covered = recordsBeforeRecordedEnd(server).slice(1);
    if (covered.length === 0) return;
    const { disk } = server;
    const name = activeSegmentName(server.id);
    const { offset } = pick(random, covered);
    const lost = disk.read(name, offset, disk.size(name));
    disk.loseEnd(name, offset, pick(random, ["zeros", "nothing"] as const));
    if (random.below(2) === 0) this.#misreadOnce(server);
    const outcome = world.start(server);
    if (outcome.kind !== "refused")
      throw new Violation("I22", `n${server.id} starts without its log from byte ${offset} on`);
    world.coverage.add("lost-ends-refused");
    disk.truncate(name, offset);
    disk.append(name, lost);
    disk.sync(name);
  }

  /** Clears the record of the corruption, because the corrupted data is no longer in use. */
  #onRepaired(server: SimServer): void {
    Object.assign(this.#pendingFor(server), { corruption: null, repair: "not-tried" });
  }

  /**
   * Undoes the corruption unless it is permanent, so that the server can start without help from
   * its peers.
   */
  restoreDisk(server: SimServer): void {
    const { corruption } = this.#pendingFor(server);
    if (corruption === null || corruption.undo === null) return;
    if (server.repairer !== null) this.#world.kill(server);
    this.#restore(server, corruption.undo);
  }

  #restore(server: SimServer, undo: RestoreBytes): void {
    undo();
    this.#onRepaired(server);
    this.#world.coverage.add("damage-repaired");
  }

  #onStartRefused(server: SimServer, restore: RestoreBytes | null): "down" | "gone" {
    this.#world.coverage.add("damage-refused");
    if (restore === null) {
      this.#world.downReasons.set(server.id, "refused");
      return "gone";
    }
    this.#restore(server, restore);
    return "down";
  }

  #damageDisk(kind: "bit-rot" | "lost-tail", server: SimServer, random: Random): void {
    const world = this.#world;
    const pending = this.#pendingFor(server);
    if (world.downReasons.get(server.id) === "wiped") return;
    // We inject only one corruption at a time, because a corrupted file cannot be parsed to choose
    // the next location.
    if (pending.corruption !== null || pending.isTailLost) return;
    const tolerableLosses = this.#tolerableLosses();
    // A server that lost its peer incarnations would accept wiped servers as its old peers
    // (docs/internals/file-format.md, "Repair").
    if (tolerableLosses < 0) return;
    if (tolerableLosses <= 0 && kind === "lost-tail") return;
    world.crash(server, random);
    if (server.replica !== null || world.downReasons.get(server.id) !== "down") return;
    if (kind === "lost-tail") {
      if (corruptTail(world, server)) pending.isTailLost = true;
      return;
    }
    // If the peer records are lost, the repaired server waits for every member to confirm its
    // identity (docs/internals/file-format.md, "Repair"). A permanently lost member never would, so
    // in that case we leave those records intact.
    const isMemberLost = world.servers.some(
      (one) => world.isLostPermanently(one.id) || this.isCorruptedPermanently(one),
    );
    const restore = corruptRandomRange(server, random, { sparesPeers: isMemberLost });
    if (restore === null) return;
    // If the cluster cannot afford to lose another server, we restore the bytes after the server
    // has refused to start or failed to repair them.
    const isRepaired =
      random.below(2) === 0 || tolerableLosses <= 0 || !world.haveAllPeersConfirmed();
    pending.corruption = { undo: isRepaired ? restore : null };
    const salvaged = salvageJournal(
      server.disk,
      { node: server.id, cluster: 0 },
      server.definition.restore,
    );
    if (salvaged.kind === "salvaged")
      world.durableStates.get(server.id)?.keepPeers(salvaged.salvage.state.peers);
  }

  /** Returns how many more servers the cluster can afford to lose permanently. */
  #tolerableLosses(): number {
    let damaged = 0;
    for (const server of this.#world.servers) {
      const isUnrecoverable = this.#world.downReasons.get(server.id) === "refused";
      if (this.#pendingFor(server).corruption !== null && !isUnrecoverable) damaged += 1;
    }
    return this.#world.tolerableLosses() - damaged;
  }

  /**
   * Wipes a server's disk, but only after all members have stored each other's incarnations. A
   * server waits for its unconfirmed peers, and a wiped peer would never confirm.
   */
  #wipe(server: SimServer): void {
    if (this.#tolerableLosses() <= 0 || !this.#world.haveAllPeersConfirmed()) return;
    this.#wipeAndRestart(server);
  }

  /**
   * Wipes a majority of the servers. They must not form a second cluster alongside the remaining
   * members.
   */
  #wipeMajority(random: Random): void {
    const world = this.#world;
    const isSound = world.servers.every((one) => this.#pendingFor(one).corruption === null);
    if (!world.haveAllPeersConfirmed() || !isSound) return;
    const candidates = world.servers.filter(({ id }) => world.downReasons.get(id) !== "wiped");
    const most = Math.min(majority(world.servers.length), candidates.length - 1);
    for (const server of sample(random, candidates, most)) this.#wipeAndRestart(server);
    if (world.tolerableLosses() < 0) world.coverage.add("majorities-wiped");
  }

  #wipeAndRestart(server: SimServer): void {
    if (this.#world.downReasons.has(server.id) || server.replica === null) return;
    this.#world.crash(server, "lose-all");
    this.startWiped(server);
  }

  /** Starts a stopped server on an empty, fault-free disk. */
  startWiped(server: SimServer): void {
    server.disk.wipe();
    this.#clearFaults(server);
    this.#world.startWiped(server);
  }

  #clearFaults(server: SimServer): void {
    Object.assign(this.#pendingFor(server), noPendingFaults());
  }

  /**
   * Swaps the files of two servers, renaming them to match their new owners. Checks that both
   * servers refuse to start, and then swaps the files back.
   */
  #swapDisks(one: SimServer, other: SimServer): void {
    const world = this.#world;
    if (one === other) return;
    for (const server of [one, other]) {
      if (server.replica === null || world.downReasons.has(server.id)) return;
    }
    for (const server of [one, other]) {
      this.#clearFaults(server);
      world.crash(server, "lose-all");
    }
    const rename = { mine: renameToNode(one.id, other.id), theirs: renameToNode(other.id, one.id) };
    one.disk.swapFiles(other.disk, rename);
    for (const server of [one, other]) {
      const outcome = world.start(server);
      if (outcome.kind !== "refused" || outcome.code !== "wrong-folder") {
        throw new Violation("I22", `n${server.id} does not refuse the directory of another server`);
      }
      world.coverage.add("swapped-disks-refused");
    }
    one.disk.swapFiles(other.disk, rename);
  }

  #faultFor(pending: PendingDiskFaults, kind: string): DiskFault | null {
    if (pending.powerCutIn > 0) {
      pending.powerCutIn -= 1;
      if (pending.powerCutIn === 0) {
        this.#world.coverage.add("disk-cuts");
        return { kind: "power-cut" };
      }
    }
    const isSync = kind === "sync" || kind === "startSync" || kind === "startFolderSync";
    if (pending.nextSyncFails && isSync) {
      pending.nextSyncFails = false;
      return { kind: "sync-lost" };
    }
    const needsRoom = kind === "append" || kind === "create" || kind === "extend";
    return needsRoom ? this.#diskFullFault(pending) : null;
  }

  #diskFullFault(pending: PendingDiskFaults): DiskFault | null {
    if (pending.diskFullIn > 0) {
      pending.diskFullIn -= 1;
      if (pending.diskFullIn === 0) {
        pending.diskFullUntil = this.#afterMs(exponential(this.#random, this.#electionTimeoutMs));
        return { kind: "partial-write", code: "disk-full", bytes: this.#random.below(600) };
      }
    }
    return pending.diskFullUntil > this.#world.now ? { kind: "refused", code: "disk-full" } : null;
  }

  #afterMs(ms: number): Millis {
    return addMs(this.#world.now, Math.ceil(ms));
  }

  #pendingFor({ id }: SimServer): PendingDiskFaults {
    return must(this.#pending.get(id), "every server has a disk");
  }
}

const noPendingFaults = (): PendingDiskFaults => ({
  powerCutIn: 0,
  nextSyncFails: false,
  diskFullIn: 0,
  diskFullUntil: millis(0),
  slowdown: 1,
  slowUntil: millis(0),
  stallMs: 0,
  powerCutAt: null,
  corruption: null,
  repair: "not-tried",
  isTailLost: false,
  misreadsAtStart: false,
});

function renameToNode(from: NodeId, to: NodeId): (name: string) => string {
  const prefix = `node${from}.`;
  return (name) => {
    assert(name.startsWith(prefix), "the files belong to this server");
    return `node${to}.${name.slice(prefix.length)}`;
  };
}

type RestoreBytes = () => void;

type ServerDisk = Pick<SimServer, "disk" | "id">;

type ActiveSegment = {
  /** The offset up to which a record in the file proves that the data was durable. */
  readonly provenDurable: number;
  /** Like `provenDurable`, but based only on records that would survive a power cut. */
  readonly provenAfterPowerCut: number;
  /** All records up to the first invalid one. */
  readonly records: readonly LocatedRecord[];
};

/**
 * Reads the active segment the way a server does at startup. Returns null if there is no active
 * segment.
 */
export function readActiveSegment({ disk, id }: ServerDisk): ActiveSegment | null {
  const name = activeSegmentName(id);
  if (!disk.list().includes(name)) return null;
  const source = fileSource(disk, name);
  const reader = new RecordReader(source);
  const certain = disk.durableFiles.get(name)?.durableSize ?? 0;
  const records: LocatedRecord[] = [];
  let provenDurable = 0;
  let provenAfterPowerCut = 0;
  const recordProof = (durable: number, end: number): void => {
    provenDurable = Math.max(provenDurable, durable);
    if (end <= certain) provenAfterPowerCut = Math.max(provenAfterPowerCut, durable);
  };
  for (;;) {
    const next = reader.next();
    if (next.kind !== "record") break;
    records.push(next);
    // The segment header proves its own durability.
    if (next.record.kind === "header") recordProof(next.length, next.length);
    if (next.record.kind === "batch-header")
      recordProof(next.record.durableOffset, next.offset + next.length);
  }
  // A batch header can reach the disk even though earlier records did not. A starting server
  // accepts such a header as proof of durability too.
  const { headerChecksum } = reader.position;
  for (;;) {
    const mark = findDurabilityHeader(source, { offset: provenDurable, headerChecksum });
    if (mark === null) return { provenDurable, provenAfterPowerCut, records };
    recordProof(mark.durableOffset, mark.offset + batchHeaderRecordBytes);
  }
}

/** Returns the records in the active segment that were durable according to the location file. */
function recordsBeforeRecordedEnd(serverDisk: ServerDisk): readonly LocatedRecord[] {
  const end = recordedEnd(filesOf(serverDisk.disk), serverDisk.id);
  const records = readActiveSegment(serverDisk)?.records ?? [];
  const header = records[0]?.record;
  if (header?.kind !== "header" || header.segment !== end?.segment) return [];
  return records.filter(({ offset }) => offset < end.bytes);
}

/** Returns the records that are not yet proven to be durable. */
export const unprovenRecords = ({
  records,
  provenDurable,
}: ActiveSegment): readonly LocatedRecord[] =>
  records.filter(({ offset }) => offset >= provenDurable);

/** Corrupts a record so that it looks like a torn write. */
export function corruptRecord({ disk, id }: ServerDisk, { offset }: LocatedRecord): void {
  const name = activeSegmentName(id);
  const at = offset + 4;
  disk.overwrite(
    name,
    at,
    disk.read(name, at, 1).map((byte) => byte ^ 1),
  );
}

/**
 * Corrupts random bytes that are proven to be durable, and returns a function that restores them.
 * Returns null if there are no such bytes.
 *
 * Bytes whose proof could be lost in a power cut are excluded, because damage to them would be
 * indistinguishable from a torn write. If `sparesPeers` is set, the records of the peers'
 * identities are left intact.
 */
export function corruptRandomRange(
  serverDisk: ServerDisk,
  random: Random,
  { sparesPeers } = { sparesPeers: false },
): RestoreBytes | null {
  const { disk, id } = serverDisk;
  const active = readActiveSegment(serverDisk);
  if (active === null || active.provenAfterPowerCut === 0) return null;
  const closed = closedSegmentNames(id, disk.list());
  // A node does not read its history segments, so damage there would not keep it from starting.
  const { files } = findRemainingSegments(disk, id);
  const needed = closed.slice(countHistorySegments(id, files, disk.list()));
  const name = pick(random, [activeSegmentName(id), ...needed]);
  const isActive = name === activeSegmentName(id);
  const limit = isActive ? active.provenAfterPowerCut : disk.size(name);
  // Closed segments need no protection, because the next segment's header repeats the peers'
  // identities.
  const lastPeer = active.records.findLast(({ record }) => record.kind === "peer");
  const peersEnd = lastPeer === undefined ? 0 : lastPeer.offset + lastPeer.length;
  const from = isActive && sparesPeers ? peersEnd : 0;
  if (from >= limit) return null;
  const at = from + random.below(limit - from);
  const length = random.below(3) === 0 ? Math.min(sectorBytes, limit - at) : 1;
  const before = disk.read(name, at, length);
  const after =
    length === 1
      ? withFlippedBit(before, random)
      : misdirectedWrite(serverDisk, name, before, random);
  disk.overwrite(name, at, after);
  const file = disk.identity(name).inode;
  return () => {
    // A repair may have replaced the file with a new one that happens to have the same bytes here.
    if (!disk.list().includes(name) || disk.identity(name).inode !== file) return;
    if (bytesEqual(disk.read(name, at, length), after)) disk.overwrite(name, at, before);
  };
}

/**
 * Simulates a misdirected write by returning bytes from elsewhere in the file. Falls back to random
 * bytes if those do not differ from `before`.
 */
function misdirectedWrite(
  { disk }: ServerDisk,
  name: string,
  before: Uint8Array,
  random: Random,
): Uint8Array {
  const from = random.below(Math.max(1, disk.size(name) - before.length));
  const other = disk.read(name, from, before.length);
  const differs = other.length === before.length && other.some((byte, at) => byte !== before[at]);
  if (differs) return other;
  const bytes = randomBytes(before.length, random);
  bytes[0] = before[0]! ^ 0xff;
  return bytes;
}

/**
 * Corrupts the first record in the journal's unproven tail, if the cluster can tolerate the loss.
 * Returns true if a record was corrupted.
 */
function corruptTail(world: World, server: SimServer): boolean {
  const active = readActiveSegment(server);
  if (active === null || !world.durableStates.has(server.id)) return false;
  const [first] = unprovenRecords(active);
  if (first === undefined || !isTailHeldByMajority(world, server.id, active)) return false;
  if (recordsBeforeRecordedEnd(server).some(({ offset }) => offset === first.offset)) return false;
  corruptRecord(server, first);
  // The restart is not checked, because durable data was removed on purpose.
  world.safety.exempt.add(server.id);
  return true;
}

function lastIndexBeforeTail({ records, provenDurable }: ActiveSegment): number {
  let last = 0;
  for (const { record, offset } of records) {
    if (offset >= provenDurable) break;
    if (record.kind === "header") last = record.previous.index;
    if (record.kind === "entry") last = record.entry.index;
  }
  return last;
}

/**
 * Returns true if the journal's unproven tail contains only log entries, all of which are on a
 * majority of the disks without counting this server. The entries may replace earlier ones.
 */
function isTailHeldByMajority(world: World, id: NodeId, active: ActiveSegment): boolean {
  const holders = world.reliableServers().filter((other) => other !== id);
  const needed = majority(world.plan.servers);
  let last = lastIndexBeforeTail(active);
  let entries = 0;
  for (const { record } of unprovenRecords(active)) {
    if (record.kind === "batch-header") continue;
    if (record.kind !== "entry") return false;
    const { index, term } = record.entry;
    if (index > last + 1 || world.safety.countHolders(holders, index, term) < needed) return false;
    last = index;
    entries += 1;
  }
  return entries > 0;
}
