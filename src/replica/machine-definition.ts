/** Everything that a replica needs in order to run a particular kind of state machine. */

import type { Address } from "../base/address.ts";
import type { FeatureLevel, Millis, NodeId, Term } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { AnyDenial, Caller, Verdict } from "../machine/access.ts";
import type { MeasuredUse } from "../machine/shared-limits.ts";
import type { Restore, StateMachine } from "../machine/state-machine.ts";
import type { BackupAnswer, ChangesQuery } from "../protocol/backup-messages.ts";
import type { OnUnknown } from "../protocol/batch.ts";
import type { EncodedMessage } from "../protocol/datagram.ts";
import type { RequestOf, ResponseOf } from "../protocol/requests.ts";
import type { Routes } from "../protocol/routes.ts";
import type { MachineDetails, MachineStatus } from "../protocol/status.ts";
import type { Configuration } from "../raft/types.ts";
import type { Counters } from "./counters.ts";
import type { Fact } from "./fact-keeper.ts";

export type MachineDefinition<Machine extends StateMachine = StateMachine> = {
  /** Creates the initial state machine, with no entries applied. */
  readonly create: () => Machine;
  readonly restore: Restore<Machine>;
  /**
   * Wire codec for the state machine's queries and replies. See `RequestCodec` in
   * protocol/requests.ts.
   */
  readonly codec: ServerCodec;
  /**
   * Returns the size of the data in a query's reply, which counts toward
   * `requestLimits.readBytesMax`. If omitted, the size is taken to be 0.
   */
  payloadBytes?(reply: unknown): number;
  /** Returns the buffers that a query has allocated for its reply. The replica frees them. */
  valuesIn?(reply: unknown): readonly Uint8Array[];
  /**
   * Returns the state machine's recent changes for an incremental backup. If omitted, no changes
   * are available.
   */
  readChanges?(machine: Machine, query: ChangesQuery): BackupAnswer;
  /**
   * Summarizes a command for the list of recent entries in a node's activity report. Returns null
   * if the command is not recognized.
   */
  summarize?(command: Uint8Array): CommandSummary | null;
  /**
   * Returns an encoded response to append to every batch of responses, or null for no trailer.
   * Called on every replica turn.
   */
  responseTrailer?(machine: Machine): Uint8Array | null;
  /** Returns false while the state lacks something that the leader must add before it serves. */
  isInitialized?(machine: Machine): boolean;
  /**
   * Returns the highest feature level that does not change the meaning of existing data, including
   * any that the `unapplied` commands may write.
   */
  highestSafeLevel?(machine: Machine, unapplied: Iterable<Uint8Array>): FeatureLevel;
  /** Returns the fields to add to the node's status. */
  describe?(machine: Machine): MachineStatus;
  /** Returns further fields, which are left out of the short status that clients poll. */
  describeInFull?(machine: Machine): MachineDetails;
  /**
   * Creates a meter that measures usage of the cluster's shared limits, so that the node can warn
   * when one is nearly reached.
   */
  createLimitMeter?(): { measure(machine: Machine, now: Millis): readonly MeasuredUse[] };
  createFacts?(host: FactHost<Machine>): readonly Fact[];
  createService?(host: ServiceHost<Machine>): MachineService;
};

/** Short description of a command. `key` is null unless the command has exactly one key. */
export type CommandSummary = { readonly operation: string; readonly key: string | null };

export type FactHost<Machine> = {
  readonly me: NodeId;
  readonly startedAt: Millis;
  /** Returns the time of the current iteration of the replica's event loop. */
  readonly now: () => Millis;
  readonly members: () => readonly NodeId[];
  readonly voters: () => readonly NodeId[];
  /**
   * Returns the current term and cluster time, or null if this server is not the leader. Entries
   * appended in this turn get that cluster time as their timestamp.
   */
  readonly leadership: () => { readonly term: Term; readonly clusterTime: Millis } | null;
  readonly configuration: () => Configuration;
  /** Returns the state machine, or null while a snapshot is being loaded. */
  readonly machine: () => Machine | null;
  readonly report: (code: NodeEvent["code"], text: string) => void;
};

export type ServerCodec = {
  decodeRequests(body: Uint8Array, onUnknown?: OnUnknown): readonly RequestOf<unknown>[] | null;
  packResponses(
    responses: readonly ResponseOf<unknown>[],
    bodyBytes: number,
    trailer: Uint8Array | null,
  ): readonly Uint8Array[];
};

/**
 * Serves client interactions that do not follow the request-response pattern, such as watches. A
 * service's state is local and is not replicated.
 */
export type MachineService = {
  /**
   * Handles a client message of a kind that the replica itself does not know. Returns the reason if
   * the message was dropped, and null otherwise.
   */
  onMessage(
    now: Millis,
    from: Address,
    message: EncodedMessage,
    caller: Caller,
  ): "malformed" | "not-for-servers" | null;
  /**
   * Does the service's pending work. Called on every replica turn, after committed entries have
   * been applied.
   */
  serve(now: Millis): void;
  nextDeadline(): Millis;
  /**
   * The maximum staleness of the state machine that the service can tolerate, or null if the
   * service currently has no such limit. Whenever `ServiceHost.ageMs` exceeds this value, the
   * replica requests a new read index.
   */
  readonly ageMsMax: number | null;
  /**
   * The time until which bursts of writes should wait, unless the service's clients catch up
   * earlier (admission/write-pacer.ts). It is in the past if no client is worth waiting for.
   */
  readonly awaitedUntil: Millis;
  limitUses(): readonly MeasuredUse[];
  /** Returns the fields to add to the node's status. */
  describe(): MachineStatus;
};

export type ServiceHost<Machine> = {
  /**
   * Returns the current state machine. Installing a snapshot replaces the instance, so do not cache
   * it.
   */
  readonly machine: () => Machine;
  /** Returns the time of the current replica turn. */
  readonly now: () => Millis;
  /** Returns an upper bound on the state machine's staleness, or null if no bound is known. */
  readonly ageMs: (now: Millis) => number | null;
  /**
   * Checks read permissions. The service must call this function before sending each message to a
   * restricted caller (see access-gate.ts).
   */
  readonly checkReads: <Denial extends AnyDenial>(
    caller: Caller,
    check: (unixMs: number) => Denial | null,
  ) => Verdict<Denial>;
  readonly clients: Pick<Routes<Address>, "send" | "routeTo" | "pendingBytesTo">;
  readonly counters: Counters;
};
