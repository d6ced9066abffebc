/**
 * The interface between a replica and the state that it replicates. Commands are bytes in the log,
 * while queries and replies are objects. Every method is synchronous, and its result depends only
 * on the commands applied so far.
 *
 * The key-value store (store/machine.ts) is one implementation, and
 * tests/support/harness/counter.ts is another.
 */

import type { FeatureLevel, LogIndex, Millis } from "../base/ids.ts";
import type { Configuration, Entry } from "../raft/types.ts";
import type { MachineAccess } from "./access.ts";
import type { Claim, MachineClaims } from "./claims.ts";
import type { MachineWindows } from "./read-windows.ts";
import type { SessionId } from "./sessions.ts";

export interface StateMachine<Command = unknown, Query = unknown, Reply = unknown> {
  /**
   * Validates a client's command on the leader before it is proposed. Returns null to reject it.
   */
  validate(command: Uint8Array): Proposal<Command> | null;
  /** Returns a command's request ID without decoding the rest, or null if it has none. */
  requestIdOf?(command: Uint8Array): WriteId | null;
  /** Returns a smaller command with the same reply if this one is already applied, or else itself. */
  shortenRetry?(command: Uint8Array): Uint8Array;
  /** Returns true if the request has been executed, or never can be. */
  isSettled?(request: { readonly session: SessionId; readonly sequence: number }): boolean;
  /**
   * Applies a committed command and returns the reply. `decoded` comes from `validate` if this
   * server proposed the command. If the command is unknown, the method leaves the state unchanged
   * and returns null, which makes the server stop.
   */
  apply(command: Uint8Array, at: EntryPosition, decoded: Command | null): Reply | null;
  /**
   * Answers a read-only query. On the leader, `leaderTime` is the current cluster time. A follower
   * passes null, because it only knows the timestamps of log entries.
   */
  query(query: Query, leaderTime: Millis | null): Reply;
  /**
   * Starts a snapshot of the current state. The snapshot is read in blocks of about `blockBytes`,
   * and more commands may be applied in the meantime.
   */
  snapshot(blockBytes: number): SectionReader;
  /** A 32-bit hash of the state, which servers compare to detect divergence. */
  readonly hash: number;

  /** Sets the feature level. Called at startup and after each "level" entry (feature-level.ts). */
  setLevel?(level: FeatureLevel): void;
  /** Called for each committed entry that changes the cluster's members. */
  onConfiguration?(configuration: Configuration): void;
  /** Returns whether the query requires a higher feature level than the current one. */
  isQueryTooNew?(query: Query): boolean;
  /**
   * Called when a client sends a query right after a command. Returns true if the query should be
   * answered only after that command has been applied.
   */
  followsCommand?(query: Query, command: Command): boolean;
  /**
   * Returns true if a client sends the query only to find the leader. The client sends no renewals
   * until it has the answer, so such a query must not wait for the client's queued writes.
   */
  isProbe?(query: Query): boolean;
  /** Generates commands that are triggered by the passage of time. */
  readonly timer?: MachineTimer;
  /**
   * Hides state that has expired but has not been removed by a timer command yet. Only needed if
   * state can expire.
   */
  readonly expiry?: MachineExpiry<Command, Query>;
  /** Access control, for state machines that support named keys. */
  readonly access?: MachineAccess<Command, Query, Reply>;
  /**
   * Lets a state machine with a potentially large state spread its work over several iterations of
   * the replica's event loop.
   */
  readonly pacing?: MachinePacing;
  /**
   * Cost estimates for scheduling snapshots. If omitted, snapshots are triggered by log size alone.
   */
  readonly costs?: MachineCosts;
  /** Work estimates for sharing a server among clients. If omitted, requests never wait. */
  readonly work?: MachineWork<Command, Query>;
  /** Lets clients serve reads from their own memory. If omitted, no reply is ever held. */
  readonly windows?: MachineWindows<Query, Reply>;
  /** Lets the leader keep empty claims out of the log. Required if a proposal can have a `claim`. */
  readonly claims?: MachineClaims<Command, Reply>;
}

/** The log index and cluster time of the entry being applied. */
export type EntryPosition = { readonly index: LogIndex; readonly time: Millis };

/** The request ID of a write. `session` is null if the request registers a new session. */
export type WriteId = {
  readonly session: SessionId | null;
  readonly sequence: number;
  /** Identifies a session registration. The client sends the same number with every retry. */
  readonly nonce?: number | undefined;
};

export type Proposal<Command> = WriteId & {
  /** The lowest feature level that supports the command. */
  readonly level: FeatureLevel;
  /** The decoded command, or null if `apply` has to decode it again. */
  readonly decoded: Command | null;
  /**
   * True if the command only maintains or frees something that the client already has. Renewals and
   * deletes are examples. Small commands of this kind are exempt from write throttling.
   */
  readonly isUpkeep?: boolean;
  /**
   * True if the command only reads. Its reply is not cached, so a retry could see later writes. The
   * reply may therefore use the reserve of its client's stream (`DatagramToSend.usesReserve`).
   */
  readonly isRead?: boolean;
  /**
   * Whether this is a coordination command, such as acquiring a lock. These commands have their own
   * rate limit while writes are throttled.
   */
  readonly isCoordination?: boolean;
  /**
   * Set if the command may be proposed before its client's queued writes. This is meant for
   * renewals, and for registering the session that they may need.
   *
   * If a session's replies are evicted, its overtaken writes fail (sessions.ts). The command may
   * therefore overtake writes of its own session only while at most `busyClientsMax` clients have
   * large writes queued.
   */
  readonly overtakes?: { readonly busyClientsMax: number } | undefined;
  /**
   * The number of operations in the command. Write throttling uses it to estimate the command's
   * cost. Default: 1.
   */
  readonly steps?: number;
  /**
   * Set if the command depends on a timer command that has not been applied yet. For example, a
   * session cannot be registered until the store has been assigned an ID.
   *
   * The value is the lowest feature level at which the dependency exists. If the cluster has
   * reached that level, or may be about to, the leader responds with "busy" instead of proposing
   * the command.
   */
  readonly waitsAtLevel?: FeatureLevel | undefined;
  /**
   * True if the command restricts callers that previously had unrestricted access, for example by
   * enabling authentication. Later commands from those callers must wait until this command has
   * been applied. `apply` does not recheck commands from unrestricted callers, so without the wait,
   * a command could slip past the new restriction.
   */
  readonly restrictsCallers?: boolean;
  /** Set if the command is a claim (claims.ts). */
  readonly claim?: Claim | undefined;
};

/**
 * A source of time-triggered commands, which the leader proposes. All times are in cluster time.
 */
export type MachineTimer = {
  /** Returns when the next command is due, or `noDeadline` if nothing is scheduled. */
  dueAt(): Millis;
  /**
   * Returns whether the state contains leases, or anything else that a client must keep renewing.
   * Clients cannot renew while the leader's process is paused, so such a pause must not count
   * toward a lease's TTL.
   */
  hasLeases?(): boolean;
  command(now: Millis): Uint8Array;
  /**
   * Returns a command that records the current cluster time in the log. The leader proposes it at
   * shutdown if a timer command is still scheduled, and if it needs an entry for a new snapshot.
   */
  commandAtStop(): Uint8Array;
};

/**
 * Hooks that keep queries and commands from seeing expired state. `time` is always in cluster time.
 */
export type MachineExpiry<Command = unknown, Query = unknown> = {
  /**
   * Index of the last entry that set the state machine's wall-clock time. Each new leader appends
   * such an entry. Until that entry is applied, the state machine's clock is behind by however long
   * the cluster was down.
   */
  readonly timeSetAt: LogIndex | null;
  /**
   * Returns whether the query must wait for expired state to be removed, so that it does not read
   * that state. Expiry is checked against `time`, and also against the wall-clock time if `unixMs`
   * is given.
   */
  delaysQuery(query: Query, time: Millis, unixMs?: number): boolean;
  /**
   * Called on the leader before it proposes `command`. Returns another command that must be
   * appended first, "wait" if `command` cannot be proposed yet, or null if nothing is needed.
   * `time` is null while a log entry that sets the state machine's clock is waiting to be applied.
   */
  commandBefore(command: Command, time: Millis | null): Uint8Array | "wait" | null;
  /**
   * Like `commandBefore`, but returns a command to append right after `command`, which gets the log
   * index `index`. It removes state that has already expired when `command` creates it. It is
   * optional because the tests also run the stores of earlier releases, which lack it.
   */
  commandAfter?(command: Command, index: LogIndex, time: Millis | null): Uint8Array | null;
};

/**
 * Lets a state machine spread long-running tasks over several replica turns, so that the server
 * stays responsive. Unlike the rest of `StateMachine`, these members are not deterministic: two
 * servers with the same state may get different results.
 */
export type MachinePacing = {
  /**
   * Whether the last command is only partly applied. Until it is complete, the state must not be
   * read and no other command may be applied.
   */
  readonly hasWork: boolean;
  /** Continues applying the incomplete command for a few milliseconds. */
  advance(): void;
  /**
   * Hints that these log entries will be applied next. The state machine can then load the data
   * that the entries will access into the CPU cache.
   */
  prefetch(entries: readonly Entry[]): void;
  /** Returns the approximate size of a snapshot of the current state. */
  stateBytes(): number;
  /** Returns the memory used by the current state, measured the same way as for the quota. */
  memoryBytes(): number;
  /** Returns the part of `memoryBytes` that the state machine gives up if its quota falls. */
  evictableBytes?(): number;
  /**
   * Returns the memory used by old state that is retained only for a snapshot, measured like
   * `memoryBytes`.
   */
  heldBytes(): number;
  /**
   * Memory used by the machine's service, such as its watches. The service keeps this number up to
   * date. It shares one budget with the backlog (replica/snapshots/backlog.ts).
   */
  serviceBytes?: number;
  canReclaim(): boolean;
  /** Spends about a millisecond freeing unused memory. This does not change the state. */
  reclaim(): void;
};

/** Time estimates, in microseconds, that a server uses to decide when to take a snapshot. */
export type MachineCosts = {
  /**
   * Estimated time, in microseconds, to replay all commands that this instance has applied. The
   * estimate starts at 0 in every instance, including an instance loaded from a snapshot.
   */
  readonly appliedUs: number;
  /** Returns the time it would take to write a snapshot of the current state. Always positive. */
  snapshotUs(): number;
};

/**
 * Time estimates, in microseconds, that a server uses to bound its turns and to let clients take
 * turns. They affect only when a request runs, so servers need not agree on them.
 */
export type MachineWork<Command = unknown, Query = unknown> = {
  /** The running total of the work that this instance has done for commands and queries. */
  readonly spentUs: number;
  /** Returns the work of receiving or sending a message of this size. */
  messageUs(bytes: number): number;
  /** Predicts the work of applying a command to the current state. */
  commandUs(decoded: Command | null, bytes: number): number;
  queryUs(query: Query): number;
};

/**
 * One block of a snapshot. The state machine defines its own kinds, starting at `sectionKindMin`.
 */
export type SectionBlock = { readonly kind: number; readonly bytes: Uint8Array };

/**
 * The lowest block kind that a state machine may use. Lower kinds are reserved for the file's
 * header and end marker.
 */
export const sectionKindMin = 16;

export type SectionReader = {
  /**
   * Returns the next block, or null after the last one. The block is only valid until the next
   * call. An empty block tells the caller to stop reading until the next replica turn.
   */
  next(): SectionBlock | null;
  /** Called if the snapshot is abandoned before its last block has been read. */
  end?(): void;
};

/** Rebuilds the contents of a snapshot from its blocks. */
export type SectionLoader<Content> = {
  /**
   * Adds the next block. The loader must copy any bytes that it retains. If the result is not
   * "added", the loader is discarded.
   */
  add(block: SectionBlock): "added" | "unknown-section" | "malformed";
  /** Returns the loaded contents, or null if the blocks are inconsistent with each other. */
  finish(): Content | null;
};

/** Creates a loader for a snapshot that was written at the given feature level. */
export type Restore<Content> = (level: FeatureLevel) => SectionLoader<Content>;
