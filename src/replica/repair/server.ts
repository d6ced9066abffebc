/**
 * Answers requests of servers that repair their journals: with entries of the log, or with chunks of the current
 * snapshot (docs/internals/file-format.md, "Repair"). A server that repairs its own journal answers as well, from what is readable. So
 * servers with different damage can repair each other.
 */
import {
  addMs,
  indexAfter,
  type LogIndex,
  type Millis,
  maxIndex,
  millis,
  minIndex,
  type NodeId,
  type Term,
} from "../../base/ids.ts";
import { entryBytes } from "../../protocol/entry.ts";
import type { RepairAnswer, RepairQuery, RepairRequest } from "../../protocol/peer-messages.ts";
import type { Log, TermRange } from "../../raft/log.ts";
import type { Entry, SnapshotId } from "../../raft/types.ts";
import { snapshotIdsEqual } from "../../storage/snapshot.ts";
import type { Counters } from "../counters.ts";
import type { ChunkReader, SnapshotFile } from "../snapshots/snapshot-file.ts";
import type { ReplicaTransport } from "../transport.ts";

/** A log that may have gaps. */
type RepairSource = {
  readonly base: { readonly index: LogIndex };
  readonly last: { readonly index: LogIndex };
  readonly commitIndex: LogIndex;
  /** Null if the entry is missing. */
  readonly termAt: (index: LogIndex) => Term | null;
  readonly entryAt: (index: LogIndex) => Entry | null;
};

/** The log of a server that is not damaged. */
export const repairSourceOf = (log: Log, commitIndex: LogIndex): RepairSource => ({
  base: log.base,
  last: log.last,
  commitIndex,
  termAt: (index) => log.termAt(index),
  entryAt: (index) =>
    index > log.base.index && index <= log.lastIndex ? log.entryAt(index) : null,
});

/** Space in a response for everything except the entries or the chunk. */
const responseHeaderBytes = 64;
/** Maximum number of concurrent reads of snapshot chunks. */
const chunkReadsMax = 16;

export const fetchTiming = {
  /** An obsolete snapshot file is kept for this time after the last request for it. */
  keepAfterRequestMs: 5000,
  /** A chunk that needs several datagrams is sent again only after this time. */
  resendMs: 1000,
} as const;

type ChunkRequest = Extract<RepairRequest, { readonly kind: "snapshot-chunk" }>;
/** The snapshot that a peer fetches, and the last chunk that was read for it. */
type PeerFetch = {
  readonly source: SnapshotFile;
  readonly lastRequestAt: Millis;
  readonly lastChunk: { readonly round: number; readonly offset: number; readonly at: Millis };
};

type RepairServerOptions = {
  readonly transport: Pick<ReplicaTransport, "appendBytesMax" | "sendRepairResponse">;
  readonly source: () => RepairSource;
  readonly currentSnapshot: () => SnapshotFile | null;
  /** Size of a snapshot chunk; at least as much as fits one datagram. */
  readonly chunkBytes: number;
  readonly now: () => Millis;
  readonly chunkReader: ChunkReader;
  readonly counters: Counters;
};

export class RepairServer {
  readonly #options: RepairServerOptions;
  readonly #datagramBytes: number;
  readonly #chunkBytes: number;
  readonly #resendMs: number;
  #chunkReads = 0;
  readonly #fetches = new Map<NodeId, PeerFetch>();

  constructor(options: RepairServerOptions) {
    this.#options = options;
    this.#datagramBytes = options.transport.appendBytesMax - responseHeaderBytes;
    this.#chunkBytes = Math.max(this.#datagramBytes, options.chunkBytes);
    // Responses larger than a datagram are sent in chunks, which are retransmitted if lost.
    this.#resendMs = this.#chunkBytes > this.#datagramBytes ? fetchTiming.resendMs : 0;
  }

  onRequest(from: NodeId, request: RepairRequest): void {
    const { source, counters } = this.#options;
    counters.add("repair-requests");
    if (request.kind === "snapshot-chunk") return this.#onChunkRequest(from, request);
    this.#respond(from, request.round, repairAnswer(source(), request, this.#datagramBytes));
  }

  /** Until this time, a peer may request chunks of this file, so it must not be removed. */
  pinnedUntil(file: string): Millis {
    let pinnedUntil = millis(0);
    for (const { source, lastRequestAt } of this.#fetches.values()) {
      const expiresAt = addMs(lastRequestAt, fetchTiming.keepAfterRequestMs);
      if (source.file === file && expiresAt > pinnedUntil) pinnedUntil = expiresAt;
    }
    return pinnedUntil;
  }

  #onChunkRequest(to: NodeId, request: ChunkRequest): void {
    const { round, offset } = request;
    const source = this.#findSnapshot(request.snapshot);
    if (source === null) {
      return this.#respond(to, round, { kind: "unavailable", reason: "other-snapshot" });
    }
    const now = this.#options.now();
    const last = this.#fetches.get(to)?.lastChunk ?? null;
    const isLast = last !== null && last.round === round && last.offset === offset;
    if (isLast && now < addMs(last.at, this.#resendMs)) {
      this.#fetches.set(to, { source, lastRequestAt: now, lastChunk: last });
      return;
    }
    if (this.#chunkReads >= chunkReadsMax) return;
    this.#fetches.set(to, { source, lastRequestAt: now, lastChunk: { round, offset, at: now } });
    this.#chunkReads += 1;
    const chunk = { file: source.file, offset, length: this.#chunkBytes };
    this.#options.chunkReader.read(chunk, (bytes) => {
      this.#chunkReads -= 1;
      if (bytes.length === 0)
        this.#respond(to, round, { kind: "unavailable", reason: "other-snapshot" });
      else this.#respond(to, round, { kind: "snapshot-chunk", offset, chunk: bytes }, source);
    });
  }

  /** The current snapshot, or an older one that a peer is fetching. */
  #findSnapshot(wanted: SnapshotId): SnapshotFile | null {
    const newest = this.#options.currentSnapshot();
    if (newest !== null && snapshotIdsEqual(newest.id, wanted)) return newest;
    for (const { source, lastRequestAt } of this.#fetches.values()) {
      const isKept = this.#options.now() < addMs(lastRequestAt, fetchTiming.keepAfterRequestMs);
      if (isKept && snapshotIdsEqual(source.id, wanted)) return source;
    }
    return null;
  }

  #respond(
    to: NodeId,
    round: number,
    answer: RepairAnswer,
    source = this.#options.currentSnapshot(),
  ): void {
    this.#options.transport.sendRepairResponse(to, {
      round,
      availableSnapshot: source?.id ?? null,
      answer,
    });
  }
}

/**
 * Answers a request for missing entries. If two logs contain the same entry, all entries before it are equal too
 * (§5.3). So if this log contains one of the `knownEntries` of the request, its entries fit the gap. If this log
 * has a different committed entry at that index, the known entry can never be committed.
 */
export function repairAnswer(
  source: RepairSource,
  request: Extract<RepairQuery, { readonly kind: "entries" }>,
  bytesMax: number,
): RepairAnswer {
  const { previous, to } = request;
  const comparison = compareKnownEntries(source, request.knownEntries);
  if (comparison.kind !== "same") return comparison;
  const previousTerm = source.termAt(previous.index);
  if (previous.term !== null && previousTerm !== null && previousTerm !== previous.term) {
    return { kind: "diverged" };
  }
  // Without this entry it is unknown whether the two logs agree up to here, and sending entries would imply that
  // they do.
  if (previousTerm === null && previous.index >= source.base.index) {
    return { kind: "unavailable", reason: "damaged" };
  }
  const from = maxIndex(indexAfter(previous.index), indexAfter(source.base.index));
  const entries = firstContiguousEntries(source, { from, to, bytesMax });
  if (entries.length > 0) return { kind: "entries", entries };
  return { kind: "unavailable", reason: unavailableReason(source, indexAfter(previous.index)) };
}

/**
 * Compares this log with the known entries of the request. The first one that this log can compare decides, because two
 * logs that share a later entry also share the earlier ones.
 */
function compareKnownEntries(
  source: RepairSource,
  knownEntries: readonly TermRange[],
):
  | { readonly kind: "same" }
  | Extract<RepairAnswer, { readonly kind: "unavailable" | "conflict" }> {
  for (const { from, to, term } of knownEntries) {
    // Entries before the base are unknown.
    let index = maxIndex(from, source.base.index);
    for (; index <= minIndex(to, source.last.index); index = indexAfter(index)) {
      const ownTerm = source.termAt(index);
      if (ownTerm === term) return { kind: "same" };
      if (ownTerm === null) continue;
      if (index <= source.commitIndex)
        return { kind: "conflict", committedEntry: { index, term: ownTerm } };
      return { kind: "unavailable", reason: "lagging" };
    }
  }
  return { kind: "unavailable", reason: unavailableReason(source, knownEntries.at(-1)!.to) };
}

function unavailableReason(
  { base, last }: RepairSource,
  index: LogIndex,
): "compacted" | "damaged" | "lagging" {
  if (index <= base.index) return "compacted";
  return index <= last.index ? "damaged" : "lagging";
}

/**
 * Returns consecutive entries, starting with the first available one, up to `bytesMax` bytes. Always returns at
 * least one if any is available.
 */
function firstContiguousEntries(
  source: RepairSource,
  { from, to, bytesMax }: { from: LogIndex; to: LogIndex; bytesMax: number },
): readonly Entry[] {
  const found: Entry[] = [];
  let bytes = 0;
  for (let index = from; index <= to; index = indexAfter(index)) {
    const entry = source.entryAt(index);
    if (entry === null && found.length > 0) break;
    if (entry === null) continue;
    bytes += entryBytes(entry);
    if (bytes > bytesMax && found.length > 0) break;
    found.push(entry);
  }
  return found;
}
