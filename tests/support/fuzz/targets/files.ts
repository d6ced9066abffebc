/**
 * Fuzz targets for journals, snapshots and backups. The checksums are recomputed after most
 * mutations, so that the corrupt data reaches the parsers behind the checksum check.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import {
  backupFileName,
  decodeBackupFile,
  encodeBackupFile,
  parseBackupFileName,
} from "../../../../src/backup/backup-file.ts";
import { concat } from "../../../../src/base/bytes.ts";
import { crc32 } from "../../../../src/base/checksum.ts";
import { OperatorError } from "../../../../src/base/error.ts";
import { revision } from "../../../../src/base/ids.ts";
import { readU32, writeU32, writeU48 } from "../../../../src/base/little-endian.ts";
import type { Random } from "../../../../src/base/random.ts";
import { latestLevel } from "../../../../src/machine/feature-level.ts";
import { changePageSchema } from "../../../../src/operations/watch-messages.ts";
import { unpackValue } from "../../../../src/protocol/messagepack.ts";
import { recoveredState, replayOptions } from "../../../../src/replica/applier.ts";
import type { SimDisk } from "../../../../src/simulator/disk.ts";
import {
  computeChecksum,
  frameBytes,
  payloadBytesAt,
  readChecksum,
  readPreviousChecksum,
  recordBytes,
  recordKinds,
  writeFrame,
} from "../../../../src/storage/record.ts";
import { openOrSalvage } from "../../../../src/storage/salvage.ts";
import { SnapshotDecoder, SnapshotLoader } from "../../../../src/storage/snapshot.ts";
import { visitSections } from "../../../../src/store/snapshot-sections.ts";
import { isFormat1 } from "../../../../src/upgrade/detect-format.ts";
import {
  readFormat1Journal,
  replayFormat1Journal,
} from "../../../../src/upgrade/format1-journal.ts";
import {
  me,
  newDisk,
  performRandomStep,
  three,
  Workbench,
} from "../../../unit/storage/workbench.ts";
import { encodeWithDamage, generateField } from "../fields.ts";
import {
  anyOf,
  anySize,
  cut,
  edgeNumber,
  mutateBytes,
  mutateText,
  oneIn,
  pick,
  times,
} from "../mutate.ts";
import type { Note, Target } from "../target.ts";
import {
  applyAll,
  checkSnapshot,
  definition,
  generateCommands,
  newMachine,
  snapshotOf,
} from "./commands.ts";

type Block = { readonly kind: number; readonly payload: Uint8Array };

function splitBlocks(file: Uint8Array): Block[] {
  const blocks: Block[] = [];
  for (let at = 0; at + frameBytes <= file.length; at += recordBytes(payloadBytesAt(file, at))) {
    const payload = file.slice(at + frameBytes, at + frameBytes + payloadBytesAt(file, at));
    blocks.push({ kind: file[at + 7]!, payload });
  }
  return blocks;
}

function mutatePayload(random: Random, payload: Uint8Array, other: Uint8Array): Uint8Array {
  const field = unpackValue(payload);
  if (field !== undefined && !oneIn(random, 4)) return encodeWithDamage(random, field);
  if (payload.length < 8 || oneIn(random, 2)) return mutateBytes(random, payload, other);
  // Mutate the start of the block, because most fields are small numbers that are stored there.
  const changed = payload.slice();
  const at = random.below(Math.min(payload.length - 5, pick(random, [24, 100])));
  if (oneIn(random, 3)) writeU48(changed, at, edgeNumber(random) % 2 ** 48);
  else changed[at] = oneIn(random, 2) ? random.below(4) : changed[at]! + pick(random, [-1, 1]);
  return changed;
}

function mutateBlocks(random: Random, original: readonly Block[]): readonly Block[] {
  let blocks = original;
  for (let left = oneIn(random, 3) ? 3 : 1; left > 0 && blocks.length > 0; left--) {
    const at = random.below(blocks.length);
    const [block, other] = [blocks[at]!, pick(random, blocks)];
    const copiesMax = Math.ceil(2 ** 18 / (8 + block.payload.length));
    blocks = oneIn(random, 3)
      ? anyOf(
          random,
          () => blocks.toSpliced(at, 1),
          () => blocks.filter(({ kind }) => kind !== block.kind),
          () => blocks.toSpliced(at, random.below(2), other),
          () => blocks.toSpliced(at, 0, ...times(anySize(random, copiesMax), () => block)),
          () => blocks.with(at, { ...block, kind: pick(random, [other.kind, random.below(40)]) }),
        )
      : blocks.with(at, { ...block, payload: mutatePayload(random, block.payload, other.payload) });
  }
  return blocks;
}

/** Joins the blocks into a file with valid checksums, offsets and counts. */
function seal(blocks: readonly Block[], format: "journal" | "snapshot" | "backup"): Uint8Array {
  const file = new Uint8Array(
    blocks.reduce((sum, { payload }) => sum + recordBytes(payload.length), 0),
  );
  let [at, checksum] = [0, 0];
  for (const [count, { kind, payload }] of blocks.entries()) {
    const [from, end] = [at + frameBytes, at + recordBytes(payload.length)];
    writeFrame(file, at, { kind, payloadBytes: payload.length });
    file.set(payload, from);
    if (format === "snapshot" && kind === 2 && payload.length === 6) writeU48(file, from, count);
    if (format === "journal" && at === 0)
      checksum = readPreviousChecksum(file, from, from + payload.length) ?? 0;
    if (format === "journal" && kind === recordKinds.batchHeader && payload.length === 56) {
      writeU48(file, from + 8, at);
      writeU32(file, from + 4, crc32(file.subarray(from + 8, from + 56), readChecksum(file, 0)));
    }
    checksum = computeChecksum(file, at, end, checksum);
    writeU32(file, at, checksum);
    at = end;
  }
  return file;
}

function damage(random: Random, file: Uint8Array, format: Parameters<typeof seal>[1]): Uint8Array {
  if (oneIn(random, 8)) return mutateBytes(random, file);
  const sealed = seal(mutateBlocks(random, splitBlocks(file)), format);
  return oneIn(random, 8) ? mutateBytes(random, sealed) : sealed;
}

/** Records the code of an `OperatorError` as a situation. Rethrows any other error. */
function noteRefusal(error: unknown, note: Note): void {
  if (!(error instanceof OperatorError)) throw error;
  note(error.details.code);
}

const fixtures = join(import.meta.dir, "..", "..", "fixtures");
const releasedFolders = [
  "format-1-log",
  "format-1-snapshots",
  "format-2-log",
  "format-2-snapshots",
].map((folder) =>
  readdirSync(join(fixtures, folder))
    .filter((name) => /^node1\..*(log|snap|snapshot)$/.test(name))
    .sort()
    .map((name) => [name, new Uint8Array(readFileSync(join(fixtures, folder, name)))] as const),
);

function generateFolder(random: Random): Map<string, Uint8Array> {
  if (oneIn(random, 2)) return new Map(pick(random, releasedFolders));
  const bench = new Workbench();
  for (let left = random.below(80); left > 0; left--) performRandomStep(bench, random);
  bench.syncAll();
  const { disk } = bench;
  return new Map(disk.list().map((name) => [name, disk.read(name, 0, disk.size(name))]));
}

/**
 * Repairs the checksum chain of the segments that follow the file `after`. Each segment's header
 * contains the last checksum of the previous segment.
 */
function chainSegments(files: Map<string, Uint8Array>, after: string): void {
  const names = [...files.keys()].filter((name) => name.endsWith(".log")).sort();
  for (let at = names.indexOf(after) + 1; at > 0 && at < names.length; at++) {
    const [previous, blocks] = [files.get(names[at - 1]!)!, splitBlocks(files.get(names[at]!)!)];
    const last = splitBlocks(previous).at(-1);
    if (last === undefined || (blocks[0]?.payload.length ?? 0) < 34) return;
    writeU32(
      blocks[0]!.payload,
      30,
      readU32(previous, previous.length - recordBytes(last.payload.length)),
    );
    files.set(names[at]!, seal(blocks, "journal"));
  }
}

function openFolder(disk: SimDisk, logBytesMax: number, note: Note): void {
  if (isFormat1(disk, me)) {
    const isReadable = readFormat1Journal(disk, me).candidate.kind !== "unreadable";
    if (isReadable) replayFormat1Journal(disk, me);
    return note(isReadable ? "format 1" : "format 1, unreadable");
  }
  const result = openOrSalvage({
    ...{ disk, node: me, cluster: 0, create: { incarnation: 1, configuration: three } },
    restore: definition.restore,
    replay: replayOptions(definition.create, { logBytesMax, supportedLevel: latestLevel }),
  });
  note(result.kind);
  if (result.kind === "opened") recoveredState(result.recovered, definition.create);
}

export const journal: Target = {
  name: "journal",
  reaches: ["opened", "damaged", "format 1", "format 1, unreadable", "log-damaged"],
  generate(random) {
    const files = generateFolder(random);
    for (let left = oneIn(random, 4) ? 2 : 1; left > 0 && files.size > 0; left--) {
      const name = pick(random, [...files.keys()]);
      if (oneIn(random, 20)) files.delete(name);
      else {
        files.set(
          name,
          damage(random, files.get(name)!, /\.snap(shot)?$/.test(name) ? "snapshot" : "journal"),
        );
        if (!oneIn(random, 4)) chainSegments(files, name);
      }
    }
    const logBytesMax = pick(random, [0, 1000, 1 << 30]);
    return {
      input: [...files].flat(),
      check(note) {
        const disk = newDisk();
        for (const [name, bytes] of files) disk.create(name, bytes);
        try {
          openFolder(disk, logBytesMax, note);
        } catch (error) {
          noteRefusal(error, note);
        }
      },
    };
  },
};

export const snapshot: Target = {
  name: "snapshot",
  reaches: ["loaded", "checksum", "malformed", "truncated"],
  generate(random) {
    const machine = newMachine();
    applyAll(machine, generateCommands(random, 30), () => {});
    const file = snapshotOf(machine, anySize(random, 1000));
    const variants = times(8, () => cut(random, damage(random, file, "snapshot")));
    const later = generateCommands(random, 10);
    return {
      input: [...variants.flat(), ...later],
      check(note) {
        for (const chunks of variants) {
          const visit = visitSections({ onRevision() {}, onLease() {}, onVersion() {} });
          for (const part of new SnapshotDecoder().push(concat(chunks)))
            if (part.kind === "section") visit(part.block);
          const loader = new SnapshotLoader(definition.restore);
          chunks.every((chunk) => loader.push(chunk));
          const loaded = loader.finish(null);
          note(loaded.kind === "loaded" ? "loaded" : loaded.reason);
          if (loaded.kind !== "loaded" || loaded.content.store.level !== latestLevel) continue;
          // A snapshot that loads successfully must produce a working store.
          checkSnapshot(loaded.content);
          applyAll(loaded.content, later, () => {}, 1001);
        }
      },
    };
  },
};

export const backup: Target = {
  name: "backup",
  reaches: ["complete", "page", "backup-damaged"],
  generate(random) {
    const to = revision(edgeNumber(random) % 2 ** 48);
    const name = backupFileName({
      kind: pick(random, ["full", "changes"] as const),
      from: revision(0),
      to,
      timeMs: random.below(2 ** 42),
    });
    const pages = times(random.below(4), () => ({
      ...{ notBeforeMs: 1, notAfterMs: 2 },
      bytes: oneIn(random, 3)
        ? encodeWithDamage(random, generateField(random, changePageSchema))
        : changePageSchema.encode({ to, leases: [], items: [] }),
    }));
    const file = concat([...encodeBackupFile({ name, cluster: 1, previous: revision(0) }, pages)]);
    const chunks = cut(random, oneIn(random, 3) ? file : damage(random, file, "backup"));
    const otherName = mutateText(random, name, ["0", "9", "-", ".", "T", "Z", "full"]);
    return {
      input: [otherName, ...chunks],
      async check(note) {
        parseBackupFileName(otherName);
        try {
          for await (const block of decodeBackupFile(chunks, { path: name, name }))
            note(block.kind);
          note("complete");
        } catch (error) {
          noteRefusal(error, note);
        }
      },
    };
  },
};
