/**
 * Writes the durable Raft state to the journal: the term, the vote, log entries, and the snapshot
 * file to restart from.
 *
 * The persister detects changes itself, so no handler can forget to persist a change. To find
 * changes, the persister compares the term and vote with the last recorded values and collects the
 * entries that the log marks as unrecorded.
 *
 * At most one batch is being synced at a time. A vote or acknowledgement is sent only after the state
 * that it reports has been synced.
 */
import { assert, unreachable } from "../base/assert.ts";
import { addMs, type Millis, noDeadline, type Term } from "../base/ids.ts";
import type { Message } from "../raft/message.ts";
import { tallyVotes } from "../raft/quorum.ts";
import type { RaftState } from "../raft/state.ts";
import type { EntryId, HardState } from "../raft/types.ts";
import { type DiskEffect, slowSyncMs } from "../storage/disk.ts";
import type { Journal, JournalPosition } from "../storage/journal.ts";
import type { PendingActivation, SnapshotManager } from "./snapshots/manager.ts";

/**
 * If no write follows an fsync within this time, the persister appends a trailer to the journal.
 * The trailer proves that the last write was durable. If that write is corrupted later, recovery
 * will not mistake the damage for a torn write.
 */
const idleTrailerMs = 200;

/** How long a sole voter with a slow disk waits for an fsync before it reports a stall. */
const soleVoterStallMs = 10_000;

type WaitingMessage = { readonly message: Message; readonly waitsFor: JournalPosition };

type PendingSync = { readonly startedAt: Millis; readonly last: EntryId };

export class Persister {
  readonly #journal: Journal;
  readonly #state: RaftState;
  readonly durabilityGate: DurabilityGate;
  readonly #snapshots: SnapshotManager;
  /** The term and vote that were last recorded in the journal. */
  #recorded: HardState;
  /**
   * The fsync in flight, if any, with its start time and the last log entry that it will make
   * durable.
   */
  #pendingSync: PendingSync | null = null;
  /** The time at which to append a trailer to the journal, unless another write comes first. */
  #trailerAt: Millis = noDeadline;
  #isStopping = false;
  #isDiskSlow = false;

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

  /**
   * Returns true if the current fsync has been running for too long, which is normally the maximum
   * election timeout.
   */
  isStalled(now: Millis): boolean {
    if (this.#pendingSync === null) return false;
    const { settings } = this.#state;
    const runningMs = now - this.#pendingSync.startedAt;
    if (runningMs < settings.timing.electionMsMax) return false;
    return !this.waitsOutStalls || runningMs >= soleVoterStallMs;
  }

  /**
   * A leader steps down if its disk stalls, unless it is the sole voter and the disk was already
   * slow. No other server could take over, and the election would need more fsyncs.
   */
  get waitsOutStalls(): boolean {
    const { settings, membership } = this.#state;
    return this.#isDiskSlow && tallyVotes(membership.current, (id) => id === settings.me) === "won";
  }

  /**
   * Handles a completed fsync. Returns the durable journal position, the last durable log entry and
   * the duration of the fsync, or null if the batch still waits for other fsyncs.
   */
  onSynced(
    now: Millis,
    operationId: number,
  ): {
    readonly durable: JournalPosition;
    readonly last: EntryId;
    readonly durationMs: number;
  } | null {
    const pendingSync = this.#pendingSync;
    assert(pendingSync !== null, "an fsync is in flight");
    const durable = this.#journal.onSynced(operationId);
    if (durable === null) return null;
    this.#pendingSync = null;
    this.#trailerAt = this.#isStopping ? now : addMs(now, idleTrailerMs);
    const durationMs = now - pendingSync.startedAt;
    this.#isDiskSlow = durationMs > slowSyncMs;
    return { durable, last: pendingSync.last, durationMs };
  }

  /**
   * Returns the messages that can be sent now. Previously held messages whose fsync has completed
   * come first, followed by the given `messages` that do not depend on an fsync. The rest are held
   * in `durabilityGate`.
   */
  releaseMessages(messages: readonly Message[]): readonly Message[] {
    const released = this.durabilityGate.release(this.#journal.durable);
    const sendable = this.durabilityGate.holdBack(messages, this.#journal);
    return released.length === 0 ? sendable : [...released, ...sendable];
  }

  /**
   * Prepares for shutdown. From now on, as soon as everything is durable, the persister writes the
   * journal's trailer and truncates the unused, preallocated space at the end of the journal.
   */
  prepareStop(now: Millis): void {
    this.#isStopping = true;
    // If an fsync is in flight, `onSynced` will set `#trailerAt` when it completes.
    if (this.#pendingSync === null) this.#trailerAt = now;
  }

  /**
   * Adds all changes since the last call to the journal's current batch. `drainDiskEffects` later
   * returns the write and fsync for that batch.
   */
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
   * Adds a journal record that tells the node to restart from this snapshot. The position of the
   * record matters:
   *
   * - If the log is kept, the record must come after the entries that the snapshot covers.
   * - If the log is discarded, the record must come before any new entries. Otherwise a restart
   *   would discard the new entries too.
   */
  #recordSnapshot(activation: PendingActivation): void {
    const { snapshot, log } = activation;
    const { configuration } = snapshot.metadata;
    this.#journal.recordSnapshot(snapshot.id, { log, configuration });
    activation.recordPosition = this.#journal.position;
  }

  /**
   * Returns this turn's disk operations in order: journal writes first, then operations on other
   * files.
   */
  drainDiskEffects(now: Millis): readonly DiskEffect[] {
    const journal = this.#flushJournal(now);
    const others = this.#snapshots.advance(now);
    return others.length === 0 ? journal : [...journal, ...others];
  }

  #flushJournal(now: Millis): readonly DiskEffect[] {
    const { commitIndex } = this.#state;
    const effects = this.#journal.flush({ commitIndex, isDiskSlow: this.#isDiskSlow });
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
 * Holds back outgoing messages until the state that they report is durable.
 *
 * Votes and append acknowledgements wait for the fsync. So do vote requests, since they imply the
 * candidate's vote for itself. While the journal has unsynced records, any message whose term is
 * above the durable term also waits.
 *
 * All other messages are sent immediately, which lets the leader write to its disk in parallel with
 * its followers (dissertation 10.2.1).
 */
export class DurabilityGate {
  /** Messages waiting for an fsync, sorted by `waitsFor`. */
  readonly #queue: WaitingMessage[] = [];
  #durableTerm: Term;
  /**
   * The newest term that is recorded in the journal but not yet durable, and the journal position
   * just after its record.
   */
  #recordedTerm: { readonly term: Term; readonly at: JournalPosition } | null = null;

  constructor(durableTerm: Term) {
    this.#durableTerm = durableTerm;
  }

  get waitingCount(): number {
    return this.#queue.length;
  }

  /**
   * Notes that `term` has been recorded in the journal. The term becomes durable once the journal
   * is synced up to position `at`.
   */
  onTermRecorded(term: Term, at: JournalPosition): void {
    assert(term >= this.#durableTerm, "terms are recorded in order");
    this.#recordedTerm = { term, at };
  }

  /**
   * Returns the messages that may be sent now. The rest are held back until everything written to
   * the journal so far has been synced.
   */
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

  /**
   * Dequeues and returns the messages that can be sent now that the journal is synced up to
   * `durable`.
   */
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
