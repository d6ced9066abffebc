/**
 * Writes the durable state to the journal: term, vote, entries, and which snapshot file a restart begins with. It
 * finds the changes itself: it compares term and vote with what it recorded last, and takes the entries that the log marks as
 * unrecorded. So no handler can forget to persist a change. Only one fsync is in flight
 * at a time. A vote or an acknowledgement is sent only after the fsync of the state that it reports.
 */
import { assert, unreachable } from "../base/assert.ts";
import { addMs, type Millis, noDeadline, type Term } from "../base/ids.ts";
import type { Message } from "../raft/message.ts";
import type { RaftState } from "../raft/state.ts";
import type { EntryId, HardState } from "../raft/types.ts";
import type { DiskEffect } from "../storage/disk.ts";
import type { Journal, JournalPosition } from "../storage/journal.ts";
import type { PendingActivation, SnapshotManager } from "./snapshots/manager.ts";

/**
 * If no write follows an fsync within this time, the journal gets a trailer. The trailer proves that the last write was
 * durable, so later damage to that write is not mistaken for a torn write.
 */
const idleTrailerMs = 200;

type WaitingMessage = { readonly message: Message; readonly waitsFor: JournalPosition };

type PendingSync = { readonly startedAt: Millis; readonly last: EntryId };

export class Persister {
  readonly #journal: Journal;
  readonly #state: RaftState;
  readonly durabilityGate: DurabilityGate;
  readonly #snapshots: SnapshotManager;
  /** The term and vote that were last recorded in the journal. */
  #recorded: HardState;
  /** The fsync in flight: its start time, and the last log entry that it makes durable. */
  #pendingSync: PendingSync | null = null;
  /** When to write the trailer, unless another write comes first. */
  #trailerAt: Millis = noDeadline;
  #isStopping = false;

  constructor(options: {
    journal: Journal;
    state: RaftState;
    snapshots: SnapshotManager;
    recorded: HardState;
  }) {
    this.#journal = options.journal;
    this.#state = options.state;
    this.durabilityGate = new DurabilityGate(options.recorded.term);
    this.#snapshots = options.snapshots;
    this.#recorded = options.recorded;
  }

  /** Whether the fsync in flight has lasted for the maximum election timeout. A leader must step down then. */
  isStalled(now: Millis): boolean {
    if (this.#pendingSync === null) return false;
    return now >= addMs(this.#pendingSync.startedAt, this.#state.settings.timing.electionMsMax);
  }

  /** An fsync has completed. Returns the durable end of the journal and of the log. */
  onSynced(
    now: Millis,
    operationId: number,
  ): { readonly durable: JournalPosition; readonly last: EntryId; readonly durationMs: number } {
    const pendingSync = this.#pendingSync;
    assert(pendingSync !== null, "an fsync is in flight");
    this.#pendingSync = null;
    const durable = this.#journal.onSynced(operationId);
    this.#trailerAt = this.#isStopping ? now : addMs(now, idleTrailerMs);
    const durationMs = now - pendingSync.startedAt;
    return { durable, last: pendingSync.last, durationMs };
  }

  /**
   * Returns the messages to send now: first the earlier ones whose fsync has completed, then those of `messages` that
   * need no fsync. The rest wait in the gate.
   */
  releaseMessages(messages: readonly Message[]): readonly Message[] {
    const released = this.durabilityGate.release(this.#journal.durable);
    const sendable = this.durabilityGate.holdBack(messages, this.#journal);
    return released.length === 0 ? sendable : [...released, ...sendable];
  }

  /** From now on, writes the trailer and cuts off the zeros as soon as everything is durable. */
  prepareStop(now: Millis): void {
    this.#isStopping = true;
    // If an fsync is in flight, `onSynced` sets `#trailerAt`.
    if (this.#pendingSync === null) this.#trailerAt = now;
  }

  /** Records all changes since the last call in the journal's current batch. `drainDiskEffects` returns the write and the fsync. */
  recordChanges(): void {
    const { term, votedFor } = this.#state;
    if (term !== this.#recorded.term || votedFor !== this.#recorded.votedFor) {
      this.#recorded = { term, votedFor };
      this.#journal.recordState(this.#recorded);
      this.durabilityGate.onTermRecorded(term, this.#journal.position);
    }
    const snapshot = this.#snapshots.unrecordedActivation;
    if (snapshot?.log === "discarded") this.#recordSnapshot(snapshot);
    for (const entry of this.#state.log.drainUnrecorded()) this.#journal.recordEntry(entry);
    if (snapshot?.log === "kept") this.#recordSnapshot(snapshot);
  }

  /**
   * Records that the node now restarts from this snapshot. If the log is kept, this record must follow the entries that
   * the snapshot covers. If the log is discarded, the record must precede the new entries, or a restart would discard
   * them too.
   */
  #recordSnapshot(activation: PendingActivation): void {
    const { snapshot, log } = activation;
    const { configuration } = snapshot.metadata;
    this.#journal.recordSnapshot(snapshot.id, { log, configuration });
    activation.recordPosition = this.#journal.position;
  }

  /** Returns the disk effects of this turn in order: journal writes, then other files. */
  drainDiskEffects(now: Millis): readonly DiskEffect[] {
    const journal = this.#flushJournal(now);
    const others = this.#snapshots.advance(now);
    return others.length === 0 ? journal : [...journal, ...others];
  }

  #flushJournal(now: Millis): readonly DiskEffect[] {
    const effects = this.#journal.flush({ commitIndex: this.#state.commitIndex });
    if (effects.length > 0) {
      this.#pendingSync = { startedAt: now, last: this.#state.log.last };
      this.#trailerAt = noDeadline;
      return effects;
    }
    if (this.#pendingSync !== null || now < this.#trailerAt) return effects;
    this.#trailerAt = noDeadline;
    const trailer = this.#journal.writeTrailer({ commitIndex: this.#state.commitIndex });
    return this.#isStopping ? [...trailer, ...this.#journal.cutZeros()] : trailer;
  }

  nextDeadline(): Millis {
    return this.#trailerAt;
  }
}

/**
 * Delays messages until the state that they report is durable.
 *
 * Votes (including a candidate's vote for itself in its vote request) and acknowledgements of appends wait for the
 * disk. While the journal has unsynced records, a message with a term above the durable term waits too. All other messages
 * are sent at once, so the leader writes to its disk in parallel with its followers (dissertation 10.2.1).
 */
export class DurabilityGate {
  /** Sorted by `waitsFor`. */
  readonly #queue: WaitingMessage[] = [];
  #durableTerm: Term;
  /** The newest term recorded in the journal, and the journal position after it. */
  #recordedTerm: { readonly term: Term; readonly at: JournalPosition } | null = null;

  constructor(durableTerm: Term) {
    this.#durableTerm = durableTerm;
  }

  get waitingCount(): number {
    return this.#queue.length;
  }

  /** The term was recorded in the journal. It is durable when the journal is durable up to `at`. */
  onTermRecorded(term: Term, at: JournalPosition): void {
    assert(term >= this.#durableTerm, "terms are recorded in order");
    this.#recordedTerm = { term, at };
  }

  /** Returns the messages that may be sent now. The others wait until the current end of the journal is durable. */
  holdBack(
    messages: readonly Message[],
    journal: { readonly position: JournalPosition; readonly durable: JournalPosition },
  ): readonly Message[] {
    if (journal.position <= journal.durable) return messages;
    const sendable: Message[] = [];
    for (const message of messages) {
      if (this.#mustWait(message)) this.#queue.push({ message, waitsFor: journal.position });
      else sendable.push(message);
    }
    return sendable;
  }

  /** Returns the messages that waited for a position up to `durable`. */
  release(durable: JournalPosition): readonly Message[] {
    const recordedTerm = this.#recordedTerm;
    if (recordedTerm !== null && recordedTerm.at <= durable) {
      this.#durableTerm = recordedTerm.term;
      this.#recordedTerm = null;
    }
    let count = 0;
    while (count < this.#queue.length && this.#queue[count]!.waitsFor <= durable) count += 1;
    return this.#queue.splice(0, count).map(({ message }) => message);
  }

  #mustWait(message: Message): boolean {
    return requiresDurability(message) || message.term > this.#durableTerm;
  }
}

function requiresDurability(message: Message): boolean {
  switch (message.kind) {
    case "vote-request":
    case "vote-response":
    case "append-response":
      return true;
    case "pre-vote-request":
    case "pre-vote-response":
    case "append-request":
    case "heartbeat":
    case "heartbeat-response":
    case "snapshot-request":
    case "snapshot-response":
    case "timeout-now":
    case "read-index-request":
    case "read-index-response":
      return false;
    default:
      return unreachable(message);
  }
}
