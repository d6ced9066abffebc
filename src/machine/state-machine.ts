/**
 * What a replica knows of the state that it replicates. Commands are bytes in the log; queries and replies are objects.
 * Every method is synchronous, and its result depends only on the commands applied so far.
 *
 * The key-value store is one state machine (store/machine.ts), tests/harness/counter.ts another.
 */

import type { FeatureLevel, LogIndex, Millis } from "../base/ids.ts";
import type { Entry } from "../raft/types.ts";
import type { MachineAccess } from "./access.ts";
import type { SessionId } from "./sessions.ts";

export interface StateMachine<Command = unknown, Query = unknown, Reply = unknown> {
  /** On the leader, before it proposes a client's command. null refuses it. */
  validate(command: Uint8Array): Proposal<Command> | null;
  /**
   * Applies a committed command. `decoded` is from `validate`, if this server has proposed it. Returns null, and changes
   * nothing, if the command is unknown: that stops the server.
   */
  apply(command: Uint8Array, at: EntryPosition, decoded: Command | null): Reply | null;
  /** `leaderTime` is the current cluster time; null on a follower, which knows only the times of entries. */
  query(query: Query, leaderTime: Millis | null): Reply;
  /** The state as it is now. It is read in blocks of about `blockBytes`, while further commands are applied. */
  snapshot(blockBytes: number): SectionReader;
  /** A 32-bit hash of the state. Servers compare theirs. */
  readonly hash: number;

  /** Called at the start and after each "level" entry (feature-level.ts). */
  setLevel?(level: FeatureLevel): void;
  /** Whether the answer to the query needs a higher feature level than the machine has. */
  isQueryTooNew?(query: Query): boolean;
  /** Whether a query that a client sends right after this command waits until that is applied. */
  followsCommand?(query: Query, command: Command): boolean;
  /** For commands that the passing of time causes. */
  readonly timer?: MachineTimer;
  /** For a machine whose state must not be seen after its time, until a command of the timer has removed it. */
  readonly expiry?: MachineExpiry<Command, Query>;
  /** For a machine that has named keys. */
  readonly access?: MachineAccess<Command, Query, Reply>;
  /** For a machine whose state can be large. */
  readonly pacing?: MachinePacing;
  /** Without it, only the size of the log causes snapshots. */
  readonly costs?: MachineCosts;
}

/** Log index and cluster time of the entry that is applied. */
export type EntryPosition = { readonly index: LogIndex; readonly time: Millis };

/** The request id of a write. `session` is null for a request that registers a session. */
export type WriteId = {
  readonly session: SessionId | null;
  readonly sequence: number;
  /** Of a registration: a number that its client repeats in each attempt. */
  readonly nonce?: number | undefined;
};

export type Proposal<Command> = WriteId & {
  /** The lowest feature level that has the command. */
  readonly level: FeatureLevel;
  /** null: `apply` decodes it again. */
  readonly decoded: Command | null;
  /** The command only keeps or frees what a client has, like a renewal or a delete. A leader that slows writes lets it pass. */
  readonly isUpkeep?: boolean;
  /** A leader that slows writes has a separate rate for these commands, such as new locks. */
  readonly isCoordination?: boolean;
  /** The number of changes that it can make. Default: 1. */
  readonly steps?: number;
  /** If the cluster has this level, or may be about to get it, the command must wait for one of the timer. */
  readonly waitsAtLevel?: FeatureLevel | undefined;
  /** The command restricts callers that were unchecked. Their later commands wait until it is applied, because `apply` cannot check them. */
  readonly restrictsCallers?: boolean;
};

/** The leader proposes these commands. All times are cluster time. */
export type MachineTimer = {
  /** `noDeadline` if nothing waits. */
  dueAt(): Millis;
  /** Whether something expires unless a client renews it. A pause of the leader must not count against that. */
  hasLeases?(): boolean;
  command(now: Millis): Uint8Array;
  /** Proposed when the leader stops while something waits, so that the log contains the time that has passed. */
  commandAtStop(): Uint8Array;
};

/** `time` is cluster time. */
export type MachineExpiry<Command = unknown, Query = unknown> = {
  /** The last entry that has set the time of day. Each leader appends one, and until then a downtime is not counted. */
  readonly timeSetAt: LogIndex | null;
  /** Whether the query would see what has expired, also by this machine's time of day if that is given. */
  delaysQuery(query: Query, time: Millis, unixMs?: number): boolean;
  /** On the leader: a command that must precede `command`. `time` null: an entry that is not applied yet changes the time. */
  commandBefore(command: Command, time: Millis | null): Uint8Array | "wait" | null;
};

/** How a machine spreads its work over turns. Unlike the other members, this may differ between servers with the same state. */
export type MachinePacing = {
  /** The last command is incomplete: the state must not be read, and no other command is applied. */
  readonly hasWork: boolean;
  /** Continues that command for a few milliseconds. */
  advance(): void;
  /** These entries are applied next. The machine may load its data for them into the processor's cache. */
  prefetch(entries: readonly Entry[]): void;
  /** Approximate size of a snapshot. */
  stateBytes(): number;
  /** What the state takes of the memory for which its quota stands. */
  memoryBytes(): number;
  /** The same for the former state that is kept only for a snapshot. */
  heldBytes(): number;
  canReclaim(): boolean;
  /** Frees some unused memory, in about a millisecond. It does not change the state. */
  reclaim(): void;
};

/** Estimated times in microseconds, by which a server decides when to take a snapshot. */
export type MachineCosts = {
  /** The time to apply all commands again that this instance has applied. It starts at 0, also after loading a snapshot. */
  readonly appliedUs: number;
  /** The time to write a snapshot of the current state. It is positive. */
  snapshotUs(): number;
};

/** A part of a snapshot. The machine chooses the kinds, from `sectionKindMin` on. */
export type SectionBlock = { readonly kind: number; readonly bytes: Uint8Array };

/** Lower kinds are reserved for the header and the end of the file. */
export const sectionKindMin = 16;

export type SectionReader = {
  /** Returns the next block, or null after the last one. It is valid until the next call. An empty block ends a turn's slice. */
  next(): SectionBlock | null;
  /** Called if the snapshot is given up before its last block. */
  end?(): void;
};

/** Builds the content of a snapshot from its blocks. */
export type SectionLoader<Content> = {
  /** Must copy what it keeps of the block. After any result but "added", the loader is discarded. */
  add(block: SectionBlock): "added" | "unknown-section" | "malformed";
  /** Returns null if the blocks do not fit together. */
  finish(): Content | null;
};

/** Starts to load a snapshot of this feature level. */
export type Restore<Content> = (level: FeatureLevel) => SectionLoader<Content>;
