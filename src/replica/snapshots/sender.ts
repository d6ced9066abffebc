/**
 * Manages the snapshot transfers from the leader to its followers.
 *
 * While a transfer is running, the leader keeps the snapshot file and all log entries after that
 * snapshot. Without those entries, the follower would need another snapshot right after installing
 * the first. If a follower makes no progress for a while, its transfer restarts with the newest
 * snapshot.
 */
import { assert } from "../../base/assert.ts";
import {
  addMs,
  type LogIndex,
  type Millis,
  minTime,
  type NodeId,
  noDeadline,
  type Term,
} from "../../base/ids.ts";
import type { Message, SnapshotRequest, SnapshotResponse } from "../../raft/message.ts";
import { followerProgress } from "../../raft/replication.ts";
import type { FollowerRoute, RaftState } from "../../raft/state.ts";
import { snapshotIdsEqual } from "../../storage/snapshot.ts";
import type { Counters } from "../counters.ts";
import {
  type ChunkReader,
  type SnapshotFile,
  type SnapshotSettings,
  snapshotLimits,
} from "./snapshot-file.ts";

export class SnapshotSenderPool {
  readonly #settings: SnapshotSettings;
  readonly #state: RaftState;
  readonly #counters: Counters;
  readonly #reader: ChunkReader;
  readonly #senders = new Map<NodeId, SnapshotSender>();

  constructor(options: {
    settings: SnapshotSettings;
    state: RaftState;
    counters: Counters;
    reader: ChunkReader;
  }) {
    this.#settings = options.settings;
    this.#state = options.state;
    this.#counters = options.counters;
    this.#reader = options.reader;
  }

  get isIdle(): boolean {
    return this.#senders.size === 0;
  }

  /**
   * The running transfers, each with the follower, the snapshot's last index and the bytes
   * acknowledged so far.
   */
  get targets(): readonly { to: NodeId; last: LogIndex; receivedBytes: number }[] {
    return [...this.#senders.values()].map(({ to, source, receivedBytes }) => ({
      to,
      receivedBytes,
      last: source.id.last.index,
    }));
  }

  /** Returns the running transfer to a follower, or null if there is none. */
  to(follower: NodeId): SnapshotSender | null {
    return this.#senders.get(follower) ?? null;
  }

  start(to: NodeId, source: SnapshotFile | null): void {
    assert(source !== null, "a compacted log has a snapshot");

    const { chunkBytes } = this.#settings;
    const { heartbeatMs } = this.#state.settings.timing;
    const now = this.#state.now;
    this.#counters.add("snapshot-sends");
    this.#senders.set(
      to,
      new SnapshotSender({
        to,
        source,
        chunkBytes,
        heartbeatMs,
        reader: this.#reader,
        now,
      }),
    );
  }

  stop(to: NodeId): void {
    this.#senders.delete(to);
  }

  onResponse(m: SnapshotResponse): void {
    const outcome = this.#senders.get(m.from)?.onResponse(this.#state.now, m);
    if (outcome === "unexpected-offset") this.#counters.add("snapshots-resumed");
  }

  /**
   * Advances all transfers and returns the chunks to send now. Stalled transfers restart with the
   * `current` snapshot.
   */
  advance(current: SnapshotFile | null): {
    readonly messages: readonly Message[];
    /** True if a transfer has ended, in which case its snapshot file may now be removable. */
    readonly hasEnded: boolean;
  } {
    const messages: Message[] = [];
    let hasEnded = false;
    for (const [to, sender] of this.#senders) {
      const { now, term, settings } = this.#state;
      const progress = followerProgress(this.#state, to);
      if (progress?.mode !== "snapshot") {
        this.#senders.delete(to);
        hasEnded = true;
        continue;
      }
      if (this.#isStalled(sender) && sender.source !== current) {
        this.#counters.add("snapshots-replaced");
        hasEnded = true;
        this.start(to, current);
        continue;
      }
      const link = { from: settings.me, term, contactAt: progress.lastContactAt };
      for (const message of sender.nextMessages(now, link, progress.route)) {
        this.#counters.add("snapshot-chunks");
        messages.push(message);
      }
      sender.readAhead();
    }
    return { messages, hasEnded };
  }

  isInUse(file: string): boolean {
    return [...this.#senders.values()].some(({ source }) => source.file === file);
  }

  nextDeadline(): Millis {
    let deadline = noDeadline;
    for (const sender of this.#senders.values()) {
      deadline = minTime(deadline, sender.nextDeadline(this.#contactAt(sender.to)));
    }
    return deadline;
  }

  /** Returns the time of the follower's last response to any message. */
  #contactAt(to: NodeId): Millis {
    return followerProgress(this.#state, to)?.lastContactAt ?? this.#state.now;
  }

  #isStalled({ lastProgressAt }: SnapshotSender): boolean {
    const { now, settings } = this.#state;
    const stalledMs = snapshotLimits.stalledElectionTimeouts * settings.timing.electionMsMax;
    return now >= addMs(lastProgressAt, stalledMs);
  }
}

type Chunk = {
  readonly offset: number;
  /** The chunk's contents, or null while it is still being read from disk. */
  bytes: Uint8Array | null;
  sentAt: Millis | null;
};

/**
 * Sends a snapshot to one follower. Chunks are read from the file on demand, because a snapshot may
 * be larger than memory.
 *
 * The sender waits for an acknowledgment before it sends a new chunk, so a slow follower is never
 * flooded. If the route preserves order, several chunks can be in flight at once. On other routes,
 * only one chunk is in flight at a time. The sender resends lost chunks. If the follower is down,
 * resending starts as soon as the follower responds to a heartbeat.
 */
export class SnapshotSender {
  readonly source: SnapshotFile;
  readonly to: NodeId;
  readonly #chunkBytes: number;
  readonly #initialResendMs: number;
  readonly #reader: ChunkReader;
  /** Number of bytes that the follower has acknowledged. */
  #offset = 0;
  /** The send window: consecutive chunks starting at `#nextOffset()`. */
  #chunks: Chunk[] = [];
  /**
   * Size of the send window, in chunks. It stays at 1 until the follower accepts a chunk, because
   * the follower may already have part of the file.
   */
  #chunksMax = 1;
  /**
   * When the retransmission timer started for the first chunk in the window. Null if that chunk has
   * not been sent.
   */
  #waitingSince: Millis | null = null;
  #resendMs: number;
  #progressAt: Millis;
  #highestOffset = 0;

  constructor(options: {
    to: NodeId;
    source: SnapshotFile;
    chunkBytes: number;
    heartbeatMs: number;
    reader: ChunkReader;
    now: Millis;
  }) {
    this.to = options.to;
    this.source = options.source;
    this.#chunkBytes = options.chunkBytes;
    this.#initialResendMs = 2 * options.heartbeatMs;
    this.#resendMs = this.#initialResendMs;
    this.#reader = options.reader;
    this.#progressAt = options.now;
  }

  /** The highest offset that the follower has acknowledged in this transfer. */
  get receivedBytes(): number {
    return this.#highestOffset;
  }

  get lastProgressAt(): Millis {
    return this.#progressAt;
  }

  /**
   * Returns the time at which to resend the first unacknowledged chunk. `contactAt` is the time of
   * the follower's last response to any message.
   */
  nextDeadline(contactAt: Millis): Millis {
    // A follower that has not responded to anything since the last chunk is presumably down. The
    // leader needs no resend timer for such a follower, because the follower's next response will
    // wake the leader.
    if (this.#waitingSince === null || contactAt <= this.#waitingSince) return noDeadline;
    return addMs(this.#waitingSince, this.#resendMs);
  }

  /**
   * Handles a follower's acknowledgement of a snapshot chunk. Returns "unexpected-offset" if the
   * follower has lost chunks or has received chunks from another leader.
   */
  onResponse(
    now: Millis,
    { snapshot, receivedBytes }: SnapshotResponse,
  ): "accepted" | "unexpected-offset" | "ignored" {
    const offset = this.#offset;
    const since = this.#waitingSince;
    if (!snapshotIdsEqual(snapshot, this.source.id) || receivedBytes === offset) return "ignored";
    if (since !== null) this.#resendMs = Math.max(this.#initialResendMs, 3 * (now - since));
    this.#offset = receivedBytes;
    // A follower that detects corruption restarts from offset 0, so only a new highest offset
    // counts as progress.
    if (receivedBytes > this.#highestOffset) {
      this.#highestOffset = receivedBytes;
      this.#progressAt = now;
    }
    const last = this.#chunks.findIndex(
      ({ offset, bytes }) => bytes !== null && offset + bytes.length === receivedBytes,
    );
    this.#chunks = last < 0 ? [] : this.#chunks.slice(last + 1);
    this.#chunksMax = last < 0 ? 1 : snapshotLimits.streamedChunksMax;
    this.#waitingSince = (this.#chunks[0]?.sentAt ?? null) === null ? null : now;
    return last < 0 ? "unexpected-offset" : "accepted";
  }

  /**
   * Returns the chunks to send now. If an acknowledgement is overdue, resends the first
   * unacknowledged chunk.
   */
  nextMessages(
    now: Millis,
    { from, term, contactAt }: { from: NodeId; term: Term; contactAt: Millis },
    { pendingSince }: Pick<FollowerRoute, "pendingSince">,
  ): readonly SnapshotRequest[] {
    const lastSentAt = this.#chunks.findLast(({ sentAt }) => sentAt !== null)?.sentAt ?? null;
    const isDelivering = lastSentAt !== null && pendingSince <= lastSentAt;
    if (isDelivering) this.#waitingSince = now;
    if (now >= this.nextDeadline(contactAt)) {
      this.#resendMs = Math.min(this.#resendMs * 2, snapshotLimits.resendMsMax);
      this.#waitingSince = null;
      this.#chunksMax = 1;
      for (const chunk of this.#chunks) chunk.sentAt = null;
    }
    const { to, source } = this;
    const snapshot = source.id;
    const messages: SnapshotRequest[] = [];
    for (const chunk of this.#chunks.slice(0, this.#chunksMax)) {
      const { offset, bytes } = chunk;
      if (bytes === null) break;
      if (chunk.sentAt !== null) continue;
      chunk.sentAt = now;
      this.#waitingSince ??= now;
      messages.push({ kind: "snapshot-request", from, to, term, snapshot, offset, chunk: bytes });
    }
    return messages;
  }

  /** Starts reading as many chunks from disk as fit in the send window. */
  readAhead(): void {
    const { file, id } = this.source;
    while (this.#chunks.length < this.#chunksMax) {
      const last = this.#chunks.at(-1);
      const offset = last === undefined ? this.#nextOffset() : last.offset + this.#chunkBytes;
      if (offset >= id.bytes) return;
      const chunk: Chunk = { offset, bytes: null, sentAt: null };
      this.#chunks.push(chunk);
      const length = Math.min(this.#chunkBytes, id.bytes - offset);
      this.#reader.read({ file, offset, length }, (bytes) => {
        chunk.bytes = bytes;
      });
    }
  }

  /**
   * Returns the offset of the next chunk to send. Once the follower has received every byte, the
   * last chunk is resent until the follower reports that it has installed the snapshot.
   */
  #nextOffset(): number {
    const { bytes } = this.source.id;
    return this.#offset < bytes ? this.#offset : Math.max(0, bytes - this.#chunkBytes);
  }
}
