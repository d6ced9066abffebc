/**
 * Disk faults and the checks of their consequences: an I/O error stops the server, damage is
 * detected at the start, the files of another server are refused, and the other servers reject a
 * wiped one.
 *
 * Corrupted bytes are proven durable, or in the tail. If a later record proves that they were
 * durable, the server must detect the damage. In the tail, the damage looks like a torn write: the
 * server truncates the tail and loses acknowledged entries. This is allowed only if enough other
 * servers have them. If the location file covers a lost end, the server must refuse to start. A
 * read that is wrong only once must have no consequences at all.
 */
import { assert, must } from "../../../src/base/assert.ts";
import { bytesEqual } from "../../../src/base/bytes.ts";
import { addMs, type Millis, millis, type NodeId } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import { majority } from "../../../src/raft/quorum.ts";
import {
  type DiskFault,
  misread,
  misreadStyles,
  sectorBytes,
} from "../../../src/simulator/disk.ts";
import { pick, randomBytes } from "../../../src/simulator/distributions.ts";
import type { CrashPoint, SimServer } from "../../../src/simulator/server.ts";
import { activeSegmentName, closedSegmentNames } from "../../../src/storage/file-names.ts";
import { batchHeaderRecordBytes } from "../../../src/storage/record.ts";
import {
  fileSource,
  findDurabilityHeader,
  type LocatedRecord,
  RecordReader,
} from "../../../src/storage/record-reader.ts";
import { salvageJournal } from "../../../src/storage/salvage.ts";
import { filesOf, recordedEnd } from "../../../src/upgrade/detect-format.ts";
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

/** Faults that are pending for one disk. Times are those of the simulation clock. */
type PendingDiskFaults = {
  /** The power is cut at this many operations from now; 0: no power cut. */
  powerCutIn: number;
  nextSyncFails: boolean;
  diskFullIn: number;
  diskFullUntil: Millis;
  slowdown: number;
  slowUntil: Millis;
  stallMs: number;
  powerCutAt: CrashPoint | null;
  /**
   * The disk was corrupted while the server was down. `undo` restores it; null if it will not be
   * restored.
   */
  corruption: { readonly undo: RestoreBytes | null } | null;
  /** "started": the server requests the lost data from its peers. "failed": no peer had it. */
  repair: "not-tried" | "started" | "failed";
  isTailLost: boolean;
  /** Whether one read of the next start returns wrong bytes. */
  misreadsAtStart: boolean;
};

export class DiskFaultInjector {
  readonly #world: World;
  readonly #electionTimeoutMs: number;
  readonly #pending: ReadonlyMap<NodeId, PendingDiskFaults>;
  readonly #random: Random;

  constructor(world: World) {
    this.#world = world;
    this.#electionTimeoutMs = world.plan.timing.electionMsMax;
    this.#random = world.randomStream("disk");
    this.#pending = new Map(world.servers.map(({ id }) => [id, noPendingFaults()]));
    for (const server of world.servers) {
      const pending = this.#pendingFor(server);
      server.disk.faults = ({ kind }) => this.#faultFor(pending, kind);
      server.shouldCrashAt = (crashPoint) => this.#shouldCrashAt(pending, crashPoint);
      server.nextSyncMs = () => this.#nextSyncMs(pending);
      server.hooks.push({
        onRepaired: () => this.#onRepaired(server),
        onStop: ({ details }) => {
          if (details.code === "journal-unrepairable") pending.repair = "failed";
        },
      });
    }
  }

  /** Ends all faults except corruption. */
  stop(): void {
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

  /** The disk refuses all writes for this time, or until the faults stop. */
  fill(server: SimServer, ms: number): void {
    this.#pendingFor(server).diskFullUntil = this.#afterMs(ms);
  }

  /** Whether the disk is corrupted and will not be restored. */
  isCorruptedPermanently(server: SimServer): boolean {
    return this.#pendingFor(server).corruption?.undo === null;
  }

  /** Starts a stopped server and checks the outcome against the faults of its disk. */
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
      // The power may have been cut after the repair, when only the renames were missing.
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
   * The disk loses writes that the location file covers. They are restored after the server has
   * refused to start.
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

  /** The corrupted file is no longer used. */
  #onRepaired(server: SimServer): void {
    Object.assign(this.#pendingFor(server), { corruption: null, repair: "not-tried" });
  }

  /**
   * Restores the corrupted bytes, if that is possible, so that the server does not depend on its
   * peers.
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
    // One corruption at a time: after the first one, the file cannot be read to find a place for
    // another.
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
    // After the repair, a server without these records waits until every member has confirmed its
    // identity (docs/internals/file-format.md, "Repair"). A member that is lost permanently never
    // does.
    const isMemberLost = world.servers.some(
      (one) => world.isLostPermanently(one.id) || this.isCorruptedPermanently(one),
    );
    const restore = corruptRandomRange(server, random, { sparesPeers: isMemberLost });
    if (restore === null) return;
    // If no server may be lost, the bytes are restored after the server refused to start or failed
    // to repair them.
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

  /** How many more servers may be lost permanently. */
  #tolerableLosses(): number {
    let damaged = 0;
    for (const server of this.#world.servers) {
      const isUnrecoverable = this.#world.downReasons.get(server.id) === "refused";
      if (this.#pendingFor(server).corruption !== null && !isUnrecoverable) damaged += 1;
    }
    return this.#world.tolerableLosses() - damaged;
  }

  /**
   * Only after all members have stored each other's incarnation: a server with unconfirmed peers
   * waits for them, and a wiped server never confirms.
   */
  #wipe(server: SimServer): void {
    if (this.#tolerableLosses() <= 0 || !this.#world.haveAllPeersConfirmed()) return;
    this.#wipeAndRestart(server);
  }

  /**
   * Wipes a majority. The wiped servers must not form a second cluster beside the remaining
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

  /** Starts a stopped server on an empty disk without faults. */
  startWiped(server: SimServer): void {
    server.disk.wipe();
    this.#clearFaults(server);
    this.#world.startWiped(server);
  }

  #clearFaults(server: SimServer): void {
    Object.assign(this.#pendingFor(server), noPendingFaults());
  }

  /** Exchanges the files of two servers and renames them. Both servers must refuse to start. */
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
  /** Some record of the file proves that the bytes before this offset were durable. */
  readonly provenDurable: number;
  /** The same, using only records that survive a power cut. */
  readonly provenAfterPowerCut: number;
  /** The records before the first invalid one. */
  readonly records: readonly LocatedRecord[];
};

/** Reads the active segment like a starting server. Returns null if there is none. */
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
    // The header proves its own durability.
    if (next.record.kind === "header") recordProof(next.length, next.length);
    if (next.record.kind === "batch-header")
      recordProof(next.record.durableOffset, next.offset + next.length);
  }
  // A batch header can be on disk although records before it are not. A starting server uses it as
  // a proof too.
  const { headerChecksum } = reader.position;
  for (;;) {
    const mark = findDurabilityHeader(source, { offset: provenDurable, headerChecksum });
    if (mark === null) return { provenDurable, provenAfterPowerCut, records };
    recordProof(mark.durableOffset, mark.offset + batchHeaderRecordBytes);
  }
}

/** The records of the active segment that were durable according to the location file. */
function recordsBeforeRecordedEnd(serverDisk: ServerDisk): readonly LocatedRecord[] {
  const end = recordedEnd(filesOf(serverDisk.disk), serverDisk.id);
  const records = readActiveSegment(serverDisk)?.records ?? [];
  const header = records[0]?.record;
  if (header?.kind !== "header" || header.segment !== end?.segment) return [];
  return records.filter(({ offset }) => offset < end.bytes);
}

/** The records whose durability is not proven yet. */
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
 * Corrupts bytes that are proven durable. Returns null if there are none. Bytes whose proof could
 * be lost in a power cut are excluded: damage to them cannot be distinguished from a torn write.
 * With `sparesPeers`, the records of the peers' identities stay readable.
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
  const name = pick(random, [activeSegmentName(id), ...closed]);
  const isActive = name === activeSegmentName(id);
  const limit = isActive ? active.provenAfterPowerCut : disk.size(name);
  // A closed segment needs no exception: the header of the next one repeats the identities.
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
    // A repair may have replaced the file by another one that has the same byte here by chance.
    if (!disk.list().includes(name) || disk.identity(name).inode !== file) return;
    if (bytesEqual(disk.read(name, at, length), after)) disk.overwrite(name, at, before);
  };
}

/**
 * Returns bytes from another place of the file, or random bytes if those are equal to the old ones.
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
 * Corrupts the first record of the tail, if the cluster can tolerate the loss. Returns whether it
 * did.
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
 * Whether the tail holds only entries, and a majority holds them without this server. They may
 * replace earlier entries.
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
