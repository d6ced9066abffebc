/** Everything that a replica needs in order to run one kind of state machine. */

import type { Address } from "../base/address.ts";
import type { Millis, NodeId, Term } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { Sexp } from "../base/sexpr.ts";
import type { AnyDenial, Caller, Verdict } from "../machine/access.ts";
import type { MeasuredUse } from "../machine/shared-limits.ts";
import type { Restore, StateMachine } from "../machine/state-machine.ts";
import type { BackupAnswer, ChangesQuery } from "../protocol/backup-messages.ts";
import type { OnUnknown } from "../protocol/batch.ts";
import type { PeerFeatures } from "../protocol/peer-features.ts";
import type { TransferMessage } from "../protocol/reliable-transfer.ts";
import type { RequestOf, ResponseOf } from "../protocol/requests.ts";
import type { Routes } from "../protocol/routes.ts";
import type { Configuration } from "../raft/types.ts";
import type { Counters } from "./counters.ts";
import type { Fact } from "./fact-keeper.ts";

export type MachineDefinition<Machine extends StateMachine = StateMachine> = {
  /** The state before the first entry. */
  readonly create: () => Machine;
  readonly restore: Restore<Machine>;
  /** For the machine's queries and replies: a `RequestCodec` (protocol/requests.ts). */
  readonly codec: ServerCodec;
  /** Size of the data in the reply to a query. The reads of one turn have a limit for it. Default: 0. */
  payloadBytes?(reply: unknown): number;
  /** For backups that follow the changes of the machine. Default: no changes are kept. */
  readChanges?(machine: Machine, query: ChangesQuery, features: PeerFeatures): BackupAnswer;
  /** For the recent entries in the activity of a node. Returns null if the command is unknown. */
  summarize?(command: Uint8Array): CommandSummary | null;
  /** An encoded response with which each batch of responses ends. Called in every turn. */
  responseTrailer?(machine: Machine): Uint8Array | null;
  /** Fields for the status of a node. */
  describe?(machine: Machine): readonly Sexp[];
  /** For the warnings of shared limits. */
  createLimitMeter?(): { measure(machine: Machine, now: Millis): readonly MeasuredUse[] };
  createFacts?(host: FactHost<Machine>): readonly Fact[];
  createService?(host: ServiceHost<Machine>): MachineService;
};

/** `key` is null if the command has no key, or several. */
export type CommandSummary = { readonly operation: string; readonly key: string | null };

export type FactHost<Machine> = {
  readonly me: NodeId;
  readonly startedAt: Millis;
  /** The time of the current turn. */
  readonly now: () => Millis;
  readonly members: () => readonly NodeId[];
  readonly voters: () => readonly NodeId[];
  /** null unless this server leads. `clusterTime` is the time of the entries of this turn. */
  readonly leadership: () => { readonly term: Term; readonly clusterTime: Millis } | null;
  readonly configuration: () => Configuration;
  /** null while a snapshot is loaded. */
  readonly machine: () => Machine | null;
  readonly report: (code: NodeEvent["code"], text: string) => void;
};

export type ServerCodec = {
  decodeRequests(body: Uint8Array, onUnknown?: OnUnknown): readonly RequestOf<unknown>[] | null;
  packResponses(
    responses: readonly ResponseOf<unknown>[],
    bodyBytes: number,
    /** The features of the client. A function, because few responses depend on them. */
    features: () => PeerFeatures,
    trailer: Uint8Array | null,
  ): readonly Uint8Array[];
};

/** Serves clients in other ways than by one response to one request, as watches do. Its state is not replicated. */
export type MachineService = {
  /** Gets the messages of clients whose kind the replica does not know. Returns why it drops one, or null. */
  onMessage(
    now: Millis,
    from: Address,
    message: TransferMessage,
    caller: Caller,
  ): "malformed" | "not-for-servers" | null;
  /** Called in every turn, after the committed entries are applied. */
  serve(now: Millis): void;
  nextDeadline(): Millis;
  /** The replica refreshes `ServiceHost.ageMs` when it is higher than this. null: the service does not need it now. */
  readonly ageMsMax: number | null;
  limitUses(): readonly MeasuredUse[];
  /** Fields for the status of a node. */
  describe(): readonly Sexp[];
};

export type ServiceHost<Machine> = {
  /** A received snapshot replaces the machine. */
  readonly machine: () => Machine;
  /** The time of the current turn. */
  readonly now: () => Millis;
  /** Upper bound of the staleness of the machine; null if unknown. */
  readonly ageMs: (now: Millis) => number | null;
  /** The service asks before each message that it sends to a restricted caller (access-gate.ts). */
  readonly checkReads: <Denial extends AnyDenial>(
    caller: Caller,
    check: (unixMs: number) => Denial | null,
  ) => Verdict<Denial>;
  readonly clients: Pick<Routes<Address, string>, "send" | "routeTo" | "pendingBytesTo">;
  readonly counters: Counters;
};
