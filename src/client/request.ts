/**
 * Requests, their results, and the text that says which nodes responded. The result of a request is "committed" (the
 * store has replied, also to a read), "rejected" (it had no effect and never will), or "unknown".
 */

import { type Address, formatAddress } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import {
  type FeatureLevel,
  formatClusterId,
  isUint48,
  type LogIndex,
  type Millis,
  type NodeId,
  type Term,
} from "../base/ids.ts";
import type { Slowdown } from "../machine/slowdown.ts";
import type { ActivityRequest, NodeActivity } from "../protocol/activity.ts";
import type { AdminCommand, AdminOutcome } from "../protocol/admin-messages.ts";
import type { BackupAnswer, BackupQuery } from "../protocol/backup-messages.ts";
import type { RequestRefusalReason } from "../protocol/requests.ts";
import type { Operation, Reply } from "../store/operations/command.ts";
import type { Denial } from "../store/operations/denial.ts";
import type { InvalidOperationReason } from "../store/operations/validation.ts";
import type { StorePin } from "./known-store.ts";

export type RequestHandle = number;

/**
 * Identifies a write to the cluster while its session exists. A write that is sent twice with the
 * same id is applied once.
 */
export type RequestId = { readonly session: number; readonly sequence: number };

export const formatRequestId = (id: RequestId): string => `${id.session}-${id.sequence}`;

/** Parses `12-3`. Returns null for anything else. */
export function parseRequestId(text: string): RequestId | null {
  const match = /^([1-9]\d{0,14})-([1-9]\d{0,14})$/.exec(text);
  const session = Number(match?.[1]);
  const sequence = Number(match?.[2]);
  return isUint48(session) && isUint48(sequence) ? { session, sequence } : null;
}

/**
 * Consistency of a get or list; writes ignore it.
 *
 * `linearizable`: sees every write acknowledged before. Sent to the leader, which saves one round
 * trip; if the leader does not respond, any node may serve it.
 *
 * `anywhere` (`--any`): linearizable too, but sent to any node. A follower asks the leader for a read index.
 *
 * `stale`: the state that the node has applied so far.
 *
 * `logged`: goes through the log like a write.
 */
export type ReadConsistency = "linearizable" | "anywhere" | "stale" | "logged";

export type Request = {
  /**
   * The caller must not change the value bytes before the result arrives: they are read for each
   * attempt.
   */
  readonly operation: Operation;
  readonly consistency: ReadConsistency;
  /**
   * Maximum staleness of a stale read. A node that cannot guarantee it first obtains a read index, as for a
   * linearizable read.
   */
  readonly ageMsMax?: number | undefined;
  /** A request without a response by then is completed as rejected or unknown. */
  readonly deadline: Millis;
  /**
   * To retry an earlier write of this or another process: its request id. null for a new request.
   */
  readonly retryOf: RequestId | null;
  /**
   * For a client with an operator key that serves others, such as the etcd gateway: the name of a principal (store/operations/access-commands.ts).
   * The node checks the request against the rights of that principal, which is the author of its writes. Requests for different
   * principals share the session. A shared watch has the client's own rights: check a range with a list of one key on behalf of each watcher.
   */
  readonly onBehalfOf?: string | undefined;
  /**
   * Without a pin, a request that contains a revision or a lease id belongs to the store that the client knows when it is submitted.
   * Any other request goes to the store that is there.
   */
  readonly pin?: StorePin | undefined;
  /** The revision of this write is a fencing token. The write is not sent to a store that would issue a lower token. */
  readonly takesToken?: boolean | undefined;
};

/** Why a request had no effect. */
export type Rejection =
  /** The operation exceeds a limit. It was not sent. */
  | { readonly kind: "invalid"; readonly problem: InvalidOperationReason }
  /**
   * A node cannot decode the request, or the role of the client does not permit it.
   * "unreadable-status": the request depends on the node's release, which its status does not tell.
   */
  | {
      readonly kind: "refused";
      readonly refusal: Exclude<RequestRefusalReason, "level-too-low"> | "unreadable-status";
    }
  /** The key is not valid, or lacks a right. */
  | { readonly kind: "denied"; readonly denial: Denial }
  /** The operation needs this feature level, and the cluster has a lower one. */
  | { readonly kind: "level-too-low"; readonly level: FeatureLevel }
  /** The request belongs to a store that was replaced, or it `takesToken` in a store that is not restored. */
  | { readonly kind: "store-replaced"; readonly wouldTokenFall?: true }
  /** No node has responded since the request was submitted. */
  | { readonly kind: "unreachable" }
  /** The nodes that respond deny that they lead, or a majority does not respond. */
  | { readonly kind: "no-leader" }
  /** Nodes are overloaded. */
  | { readonly kind: "busy" }
  /** The deadline has passed although the cluster responds. `leader` is null if no node is known to lead. */
  | {
      readonly kind: "no-answer";
      readonly stage: RequestStage;
      readonly leader: NodeId | null;
      /** The process of the client has not let it work for most of the time. Then nothing is known of the cluster. */
      readonly blockedMs?: number;
    };

/** What a request waits for. */
export type RequestStage =
  | "unsent"
  /** The registration of a session. */
  | "session"
  /** Room in the window of the session. */
  | "window"
  /** The chunks of a large request or response. */
  | "transfer"
  | "sent";

export type UnknownReason =
  /** The request was sent, and the deadline passed without a conclusive response. */
  | "deadline"
  /** The session has expired. An earlier attempt may have been applied before that. */
  | "session-expired"
  /** Another store has replaced the one to which the request was sent. */
  | "store-replaced"
  /**
   * The cluster has deleted the reply: the client has acknowledged it, or the replies of all clients
   * took too much memory (machine/sessions.ts).
   */
  | "reply-deleted";

export type RequestResult =
  | {
      readonly kind: "committed";
      readonly reply: Reply;
      readonly index: LogIndex;
      readonly term: Term;
      readonly requestId: RequestId | null;
      /**
       * Only for stale reads: upper bound for the staleness, or null if the node has not completed a
       * read index request since it started.
       */
      readonly ageMs?: number | null;
    }
  | {
      readonly kind: "rejected";
      readonly reason: Rejection;
      readonly requestId: RequestId | null;
      readonly nodes: readonly NodeReport[];
    }
  | {
      readonly kind: "unknown";
      readonly reason: UnknownReason;
      /** Why the key may not ask for the reply, although the session may still have it. */
      readonly denial?: Denial;
      /** As in a rejection. */
      readonly blockedMs?: number;
      readonly requestId: RequestId | null;
      readonly nodes: readonly NodeReport[];
    }
  | { readonly kind: "node-response"; readonly response: NodeResponse };

/** A request to one node. Any node answers `status`, in every state; only the leader changes members. */
export type NodeRequest = {
  readonly address: Address;
  readonly deadline: Millis;
  readonly query: NodeQuery;
};

export type NodeQuery =
  /** `isShort`: only the members and the other fields that every client reads (protocol/short-status.ts). */
  | { readonly kind: "status"; readonly isShort?: true }
  /** The node's events and log entries since the previous such query (protocol/activity.ts). */
  | ({ readonly kind: "activity" } & Omit<ActivityRequest, "id">)
  /** A part of the node's snapshot, or changes (protocol/backup-messages.ts). */
  | { readonly kind: "backup"; readonly query: BackupQuery }
  /** A membership change or a leadership transfer. */
  | { readonly kind: "admin"; readonly command: AdminCommand };

export type NodeResponse =
  /** `text` is one s-expression, `cluster` the id of the node's cluster. */
  | { readonly kind: "status"; readonly text: string; readonly cluster: number }
  | { readonly kind: "activity"; readonly activity: NodeActivity }
  | { readonly kind: "backup"; readonly answer: BackupAnswer }
  | { readonly kind: "admin"; readonly outcome: AdminOutcome };

export type CompletedRequest = { readonly handle: RequestHandle; readonly result: RequestResult };

/** What a node last reported about itself. */
export type ReportedRole =
  | { readonly kind: "leads" }
  | { readonly kind: "follows"; readonly leader: NodeId }
  | { readonly kind: "knows-no-leader" }
  /** The node is starting. It knows no leader either. */
  | { readonly kind: "replaying" }
  | { readonly kind: "busy" }
  /** The node responded, but the response did not reveal its role. */
  | { readonly kind: "alive" };

/** Whether a node responds, for error messages and `client status`. */
export type Reachability =
  | { readonly kind: "not-asked" }
  | { readonly kind: "answered"; readonly role: ReportedRole }
  /** No process listens at its address (ICMP port unreachable). */
  | { readonly kind: "refused" }
  | { readonly kind: "silent"; readonly forMs: number }
  /** An embedded node without a port cannot answer yet, but its folder shows that it is replaying its log. */
  | { readonly kind: "replaying" }
  /** A node of another cluster responds at its address. */
  | { readonly kind: "other-cluster"; readonly cluster: number }
  /** A node responds, but its secret differs from the client's. */
  | { readonly kind: "other-secret"; readonly lacksNamedKeys?: true };

export type NodeReport = {
  readonly id: NodeId | null;
  readonly address: Address;
  readonly reachability: Reachability;
  /** The named key of this client, if the node has another secret. */
  readonly rejectedKey?: { readonly name: string; readonly isChild: boolean };
  /** The node is busy because a restore into the store has not finished. */
  readonly isRestoring?: true;
  /** The node has reported that it slows writes. */
  readonly slowdown?: Slowdown;
};

const appliedReplies: readonly Reply["kind"][] = [
  ...(["written", "deleted", "range-deleted", "incremented", "transacted", "compacted"] as const),
  ...([
    "lease-granted",
    "lease-renewed",
    "leases-renewed",
    "lease-revoked",
    "jumped",
    "identity",
    "access",
  ] as const),
];

/**
 * Whether the reply says that the store executed the write, and did not refuse it, for example because of a condition.
 */
export const isAppliedReply = ({ kind }: Reply): boolean => appliedReplies.includes(kind);

/**
 * Example, with node ids in the parentheses:
 * `2 of 5 nodes answered and 3 are needed (1 follows 3; 4 knows no leader; 2 refused; 3, 5 silent for 2 s)`.
 */
export function formatNodeReports(nodes: readonly NodeReport[]): string {
  const answered = nodes.filter((node) => node.reachability.kind === "answered").length;
  const needed = Math.floor(nodes.length / 2) + 1;
  const verb = needed === 1 ? "is" : "are";
  const missing = answered < needed ? ` and ${needed} ${verb} needed` : "";
  const noun = nodes.length === 1 ? "node" : "nodes";
  return `${answered} of ${nodes.length} ${noun} answered${missing} (${formatGroups(nodes)})`;
}

/** Groups nodes with equal reports. Silent nodes form one group, with the longest silence. */
function formatGroups(nodes: readonly NodeReport[]): string {
  const groups = new Map<string, { readonly names: string[]; reachability: Reachability }>();
  for (const { id, address, reachability } of nodes) {
    const name = id === null ? formatAddress(address) : String(id);
    const key = reachability.kind === "silent" ? "silent" : formatReachability(reachability);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, { names: [name], reachability });
    else {
      group.names.push(name);
      group.reachability = longerSilence(group.reachability, reachability);
    }
  }
  const parts = [...groups.values()].map(
    (group) => `${group.names.join(", ")} ${formatReachability(group.reachability)}`,
  );
  return parts.join("; ");
}

const longerSilence = (a: Reachability, b: Reachability): Reachability =>
  a.kind === "silent" && b.kind === "silent" && b.forMs > a.forMs ? b : a;

export function formatReachability(reachability: Reachability): string {
  switch (reachability.kind) {
    case "not-asked":
      return "not asked";
    case "refused":
      return "refused";
    case "silent":
      return `silent for ${formatRoundedDuration(reachability.forMs)}`;
    case "replaying":
      return formatReportedRole(reachability);
    case "answered":
      return formatReportedRole(reachability.role);
    case "other-cluster":
      return `belongs to cluster ${formatClusterId(reachability.cluster)}`;
    case "other-secret":
      if (reachability.lacksNamedKeys === true) return "has a release without named keys";
      return otherSecretText;
    default:
      return unreachable(reachability);
  }
}

/** Describes a node that rejects the client's key. The web UI looks for it to explain a failed sign-in. */
export const otherSecretText = "has another secret";

function formatReportedRole(role: ReportedRole): string {
  switch (role.kind) {
    case "leads":
      return "leads";
    case "follows":
      return `follows ${role.leader}`;
    case "knows-no-leader":
      return "knows no leader";
    case "replaying":
      return "is replaying its log";
    case "busy":
      return "busy";
    case "alive":
      return "alive";
    default:
      return unreachable(role);
  }
}

export const formatRoundedDuration = (ms: number): string =>
  ms < 1_000 ? `${Math.round(ms)} ms` : `${Math.round(ms / 1_000)} s`;

/** Why the key of the client may not do this, also if an earlier attempt may have been applied. A retry cannot change that. */
export function denialIn(result: RequestResult): Denial | null {
  if (result.kind === "unknown") return result.denial ?? null;
  return result.kind === "rejected" && result.reason.kind === "denied"
    ? result.reason.denial
    : null;
}

export const wouldTokenFall = (result: RequestResult): boolean =>
  result.kind === "rejected" &&
  result.reason.kind === "store-replaced" &&
  result.reason.wouldTokenFall === true;
