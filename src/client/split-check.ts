/**
 * Keeps a client from using either store if its nodes have split into two clusters with the same
 * cluster ID. The client requests the full status of all nodes in two situations:
 *
 * - The first member list that it receives omits a node that the client knows.
 * - A node with a quorum reports a different store, which the client would otherwise switch to.
 *
 * Reads and writes wait while the check runs, and for as long as it finds two stores with a quorum.
 * If one of the stores stops in time, the waiting requests succeed.
 */
import { addMs, distantPast, idLimits, type Millis, minTime } from "../base/ids.ts";
import type { Node, Nodes } from "./nodes.ts";
import type { PendingRequest } from "./pending-requests.ts";
import type { SplitStore } from "./split.ts";
import { findSplit } from "./status/confirmed-leaders.ts";
import { type NodeStatus, parseNodeStatus } from "./status/node-status.ts";
import type { ClientTransport } from "./transport.ts";

/** The ID of the check's status requests. The IDs of attempts never get this high. */
export const splitCheckRequestId = idLimits.uint48Max;

const timing = {
  /** A check ends once no further node has responded for this long. */
  silentMs: 250,
  /** On a slow link the check waits longer, up to this limit, so that handshakes can finish. */
  silentMsMax: 2000,
  resendMs: 100,
  /** How long the result of a check is used before the check is repeated. */
  validMs: 1000,
} as const;

type RunningCheck = {
  readonly startedAt: Millis;
  /** When the last node responded, or `startedAt` if none has. */
  heardAt: Millis;
  /**
   * The nodes that are missing from the member list, or null if the check must hear from all nodes
   * because it has seen two stores.
   */
  outsiders: readonly Node[] | null;
  readonly askedAt: Map<Node, Millis>;
  readonly statuses: Map<Node, NodeStatus | null>;
  /** The store ID in the first member list. */
  readonly store: number | undefined;
};

export class SplitCheck {
  /** The stores that the last check found, or an empty list if it found no split. */
  stores: readonly SplitStore[] = [];
  readonly #nodes: Nodes;
  readonly #transport: Pick<ClientTransport, "sendNodeQuery" | "requestMembers">;
  #running: RunningCheck | null = null;
  #hasMemberList = false;
  #endedAt: Millis = distantPast;
  #firstTurnAt: Millis | null = null;
  /** The shortest estimate of how long a request takes if it begins with a handshake. */
  #firstRequestMs = 0;

  constructor(nodes: Nodes, transport: Pick<ClientTransport, "sendNodeQuery" | "requestMembers">) {
    this.#nodes = nodes;
    this.#transport = transport;
  }

  /** Requests the member list along with the client's first requests, so that it adds no delay. */
  beforeRequest(node: Node): void {
    if (this.#hasMemberList || this.#nodes.all.length < 2) return;
    if (node.statusAt === distantPast) this.#transport.requestMembers(node);
  }

  /** Called after the client has updated its nodes from a member list of the store `store`. */
  onMemberList(store: number | undefined, now: Millis): void {
    if (this.#hasMemberList) return;
    this.#hasMemberList = true;
    this.#firstRequestMs = now - (this.#firstTurnAt ?? now);
    const outsiders = this.#nodes.all.filter(({ isFormer }) => isFormer);
    if (outsiders.length > 0) this.#start(now, { outsiders, store });
  }

  onStatus(node: Node, text: string, now: Millis): void {
    const check = this.#running;
    if (check === null || check.statuses.has(node)) return;
    const status = parseNodeStatus(text);
    check.statuses.set(node, status);
    check.heardAt = now;
    // The first estimate is too high if the client started before its cluster did.
    this.#firstRequestMs = Math.min(this.#firstRequestMs, 3 * (now - check.startedAt));
    if (status !== null && status.identity?.id !== check.store) check.outsiders = null;
  }

  get #silentMs(): number {
    return Math.min(Math.max(timing.silentMs, 1.5 * this.#firstRequestMs), timing.silentMsMax);
  }

  /** Returns true if the client must not switch to a different store yet. */
  delaysSwitch(pending: PendingRequest, now: Millis): boolean {
    if (this.#nodes.all.length < 2) return false;
    if (this.#isOutdated(now)) this.#start(now);
    return this.stores.length > 0 || this.#canWait(pending, now);
  }

  /** Returns true if the request must not be sent or completed yet. */
  holds(pending: PendingRequest, now: Millis): boolean {
    if (this.#running === null && this.stores.length === 0) return false;
    if (pending.spec.kind !== "command" && pending.spec.kind !== "read") return false;
    if (this.#isOutdated(now)) this.#start(now);
    return this.stores.length > 0 || this.#canWait(pending, now);
  }

  /** A check that has found nothing so far must not cause a request to time out. */
  #canWait({ deadline }: PendingRequest, now: Millis): boolean {
    if (this.#running === null) return false;
    const { heardAt } = this.#running;
    // A request that cannot wait for distant nodes may still have time to wait for close ones.
    const ms = now < addMs(heardAt, timing.silentMs) ? timing.silentMs : this.#silentMs;
    return deadline >= addMs(heardAt, 2 * ms);
  }

  #isOutdated(now: Millis): boolean {
    return this.#running === null && now >= addMs(this.#endedAt, timing.validMs);
  }

  #start(now: Millis, first?: Pick<RunningCheck, "outsiders" | "store">): void {
    this.#running ??= {
      startedAt: now,
      heardAt: now,
      outsiders: first?.outsiders ?? null,
      store: first?.store,
      askedAt: new Map(),
      statuses: new Map(),
    };
    this.advance(now);
  }

  /** Sends the status requests that are due, and ends the check once it has a result. */
  advance(now: Millis): void {
    this.#firstTurnAt ??= now;
    const check = this.#running;
    if (check === null) return;
    const isPending = (node: Node): boolean =>
      !check.statuses.has(node) && node.refusedAt < check.startedAt && node.otherCluster === null;
    const pending = (check.outsiders ?? this.#nodes.all).filter(isPending);
    const stores = findSplit([...check.statuses.values()].filter((status) => status !== null));
    if (stores.length > 0 || pending.length === 0 || now >= addMs(check.heardAt, this.#silentMs)) {
      this.stores = stores;
      this.#running = null;
      this.#endedAt = now;
      return;
    }
    for (const node of pending) {
      if (now < addMs(check.askedAt.get(node) ?? distantPast, timing.resendMs)) continue;
      check.askedAt.set(node, now);
      this.#transport.sendNodeQuery(node, splitCheckRequestId, { kind: "status" });
    }
  }

  /** Returns the time at which a held request must be looked at again. */
  resumeAt(now: Millis): Millis {
    if (this.#running === null) return addMs(this.#endedAt, timing.validMs);
    return minTime(addMs(this.#running.heardAt, this.#silentMs), addMs(now, timing.resendMs));
  }
}
