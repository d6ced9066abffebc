/**
 * The crash test for the journal. It runs a workload of 200 disk operations, cuts the power before
 * each one, and generates every directory state that could result. After reopening, the journal
 * must contain a prefix of its records that includes all durable records.
 *
 * A power cut can leave the following states (src/simulator/disk.ts picks randomly from the same
 * set):
 *
 * - The file names are either those at the last `syncFolder` or the current ones. A journal changes
 *   only one name at a time.
 * - The unsynced bytes are lost entirely.
 * - A prefix of the unsynced bytes survives. The test tries every length up to `everyByteMax`, and
 *   beyond that only lengths near a possible record boundary.
 * - A subset of the sectors survives, and the other sectors contain zeros or random bytes. The test
 *   tries every subset of up to `subsetSectorsMax` sectors. With more sectors, it tries each sector
 *   alone, all sectors but one, and a random sample.
 * - The file has grown to the end of any sector, filled with zeros or random bytes.
 */
import { assert } from "../../src/base/assert.ts";
import { type Random, seededRandom } from "../../src/base/random.ts";
import type { Entry } from "../../src/raft/types.ts";
import { PowerCut, type SimDisk, sectorBytes } from "../../src/simulator/disk.ts";
import { recordAlignment } from "../../src/storage/record.ts";
import {
  contents,
  entryPicture,
  newDisk,
  open,
  performRandomStep,
  Workbench,
} from "../unit/storage/workbench.ts";

export const bounds = {
  operations: 200,
  everyByteMax: 256,
  subsetSectorsMax: 6,
  subsetsSampled: 48,
} as const;

export type Folder = ReadonlyMap<string, Uint8Array>;

/** The state of a workload at the time of the power cut. */
export type Interrupted = {
  readonly bench: Workbench;
  /** The disk's durable contents. `visible` also includes the unsynced changes. */
  readonly durable: Folder;
  readonly visible: Folder;
};

/**
 * Runs the workload and cuts the power before operation `cutAt`. Returns null if the journal had
 * not been created yet.
 */
export function interruptedAt(seed: number, cutAt: number): Interrupted | null {
  const disk = newDisk();
  disk.faults = ({ count }) => (count === cutAt ? { kind: "power-cut" } : null);
  let bench: Workbench | null = null;
  try {
    bench = new Workbench(disk);
    const random = seededRandom(seed);
    while (disk.operationCount < bounds.operations) performRandomStep(bench, random);
  } catch (error) {
    if (!(error instanceof PowerCut)) throw error;
  }
  disk.faults = () => null;
  if (bench === null) return null;
  const after = disk.copy();
  after.crash("lose-all");
  return { bench, durable: folderOf(after), visible: folderOf(disk) };
}

const folderOf = (disk: SimDisk): Folder =>
  new Map(disk.list().map((name) => [name, disk.read(name, 0, disk.size(name))]));

/** Returns whether two interruptions have the same disk contents and the same expected state. */
export function sameMoment(a: Interrupted, b: Interrupted): boolean {
  const same =
    a.bench.durableCount === b.bench.durableCount &&
    a.bench.states.length === b.bench.states.length &&
    Bun.deepEquals(a.durable, b.durable) &&
    Bun.deepEquals(a.visible, b.visible);
  return same;
}

/** Yields every directory state that the power cut could leave, within `bounds`. */
export function* imagesOf({ durable, visible }: Interrupted): Generator<Folder> {
  yield durable;
  const changed = [...new Set([...durable.keys(), ...visible.keys()])].filter(
    (name) => durable.has(name) !== visible.has(name),
  );
  assert(changed.length <= 2, "a journal creates, renames or removes one file at a time");
  for (const names of changed.length === 0 ? [visible] : [durable, visible]) {
    yield* imagesWithNames(names, { durable, visible });
  }
}

/**
 * Yields the directory states for one set of file names. The first has every file with its visible
 * contents, and the rest vary one unsynced file at a time.
 */
function* imagesWithNames(
  names: Folder,
  { durable, visible }: Pick<Interrupted, "durable" | "visible">,
): Generator<Folder> {
  const now = new Map([...names].map(([name, bytes]) => [name, visible.get(name) ?? bytes]));
  yield now;
  for (const [name, bytes] of now) {
    const kept = durable.get(name) ?? durableBefore(bytes, { durable, visible });
    if (kept.length === bytes.length) continue;
    for (const image of bytesLeft(kept, bytes)) yield new Map(now).set(name, image);
  }
}

/**
 * Returns the durable contents of a file whose name is not durable yet. A renamed file keeps the
 * durable contents that it had under its old name, and a new file has none.
 */
function durableBefore(
  bytes: Uint8Array,
  { durable, visible }: Pick<Interrupted, "durable" | "visible">,
) {
  for (const [name, kept] of durable) {
    if (!visible.has(name) && Bun.deepEquals(bytes.subarray(0, kept.length), kept)) return kept;
  }
  return bytes.subarray(0, 0);
}

/**
 * Yields the possible contents of a file after a power cut. `kept` is the durable part, and
 * `visible` is the longer version that includes the unsynced bytes.
 */
export function* bytesLeft(kept: Uint8Array, visible: Uint8Array): Generator<Uint8Array> {
  for (const length of prefixLengths(kept.length, visible.length)) yield visible.slice(0, length);
  const random = seededRandom(visible.length * 65_537 + kept.length);
  yield* sectorImages(kept, visible, random);
  for (let end = sectorEnd(kept.length); ; end += sectorBytes) {
    const size = Math.min(end, visible.length);
    yield grown(kept, zeros(size - kept.length));
    yield grown(kept, noise(size - kept.length, random));
    if (size === visible.length) return;
  }
}

function* prefixLengths(kept: number, visible: number): Generator<number> {
  const byteByByte = kept + bounds.everyByteMax;
  for (let length = kept; length < Math.min(visible, byteByByte); length++) yield length;
  for (let length = byteByByte; length < visible; length++) {
    const beyond = length % recordAlignment;
    if (beyond <= 1 || beyond === recordAlignment - 1) yield length;
  }
}

const sectorEnd = (offset: number): number => offset - (offset % sectorBytes) + sectorBytes;

function* sectorImages(
  kept: Uint8Array,
  visible: Uint8Array,
  random: Random,
): Generator<Uint8Array> {
  const edges = [kept.length];
  while (edges.at(-1)! < visible.length)
    edges.push(Math.min(sectorEnd(edges.at(-1)!), visible.length));
  const count = edges.length - 1;
  for (const written of subsets(count, random)) {
    const zeroed = grown(kept, zeros(visible.length - kept.length));
    const noisy = grown(kept, noise(visible.length - kept.length, random));
    for (let sector = 0; sector < count; sector++) {
      if (!written.has(sector)) continue;
      const [from, to] = [edges[sector]!, edges[sector + 1]!];
      zeroed.set(visible.subarray(from, to), from);
      noisy.set(visible.subarray(from, to), from);
    }
    yield zeroed;
    yield noisy;
  }
}

/**
 * Yields subsets of the sectors 0 to count - 1. Each subset lists the sectors that reached the
 * disk.
 */
function* subsets(count: number, random: Random): Generator<ReadonlySet<number>> {
  const all = Array.from({ length: count }, (_, sector) => sector);
  if (count <= bounds.subsetSectorsMax) {
    for (let mask = 0; mask < 2 ** count; mask++) {
      yield new Set(all.filter((sector) => (mask >> sector) & 1));
    }
    return;
  }
  for (const one of all) {
    yield new Set([one]);
    yield new Set(all.filter((sector) => sector !== one));
  }
  for (let drawn = 0; drawn < bounds.subsetsSampled; drawn++) {
    yield new Set(all.filter(() => random.below(2) === 0));
  }
}

function grown(kept: Uint8Array, rest: Uint8Array): Uint8Array {
  const image = new Uint8Array(kept.length + rest.length);
  image.set(kept);
  image.set(rest, kept.length);
  return image;
}

const zeros = (length: number): Uint8Array => new Uint8Array(length);

function noise(length: number, random: Random): Uint8Array {
  return Uint8Array.from({ length }, () => random.below(256));
}

/**
 * Opens the journal in this directory and returns a description of what is wrong with it, or null
 * if it is correct.
 */
export function wrongWith(bench: Workbench, folder: Folder): string | null {
  const disk = newDisk();
  for (const [name, bytes] of folder) {
    disk.create(name, bytes);
    disk.sync(name);
  }
  disk.syncFolder();
  const { recovered } = open(disk);
  const found = contents(recovered);
  const count = bench.states.lastIndexOf(found);
  if (count === -1) return `it never held ${found.slice(0, 200)}`;
  if (count < bench.durableCount) return `${bench.durableCount} were durable, ${count} are left`;
  if (recovered.commitIndex > bench.commitIndex) return "more is committed than ever was";
  const from = bench.snapshot?.last.index ?? 0;
  const isCommitted = ({ index }: Entry): boolean => index > from && index <= recovered.commitIndex;
  const committed = recovered.entries.filter(isCommitted).map(entryPicture);
  const expected = bench.entries.filter(isCommitted).map(entryPicture);
  return committed.join() === expected.join() ? null : "a committed entry is another one";
}
