/**
 * Looks for a second store at a client's addresses. The check requests the full status of the nodes,
 * and acts on the verdict of stores/store-verdict.ts. It runs for one of these reasons:
 *
 * - "outsiders": the first member list omits an address that the client knows.
 * - "unknown-key": the first node to respond does not know the client's named key.
 * - "switch": a node with a quorum reports a different store, which the client would switch to.
 * - "doubt": a member list omits such an address later, or says that its member has gone silent.
 *
 * Reads and writes wait while a check runs, except for a "doubt". They also wait for as long as the
 * client cannot keep two stores apart. If one of the stores stops in time, the requests succeed.
 */
import { exponentialBackoff } from "../../base/duration.ts";
import {
  addMs,
  distantPast,
  idLimits,
  type Millis,
  minTime,
  noDeadline,
  noStore,
  type StoreId,
} from "../../base/ids.ts";
import type { Node, Nodes } from "../nodes.ts";
import type { PendingRequest } from "../pending-requests.ts";
import type { SplitReport } from "../request.ts";
import { parseNodeStatus, type StoreStatus } from "../status/node-status.ts";
import type { ClientTransport } from "../transport.ts";
import {
  adviseOnConflict,
  explainConflict,
  formatClientWarning,
  formatUnknownKeyWarning,
} from "./store-conflict.ts";
import { findStores, type StoreFacts, type StoreReport } from "./store-facts.ts";
import { type Conflict, judgeStores } from "./store-verdict.ts";

/** The ID of the check's status requests. The IDs of attempts never get this high. */
export const splitCheckRequestId = idLimits.uint48Max;

const timing = {
  /** A check ends once no further node has responded for this long. */
  silentMs: 250,
  /** On a slow link the check waits longer, up to this limit, so that handshakes can finish. */
  silentMsMax: 2000,
  /**
   * How long a new client's requests wait for a member that the cluster has not heard from. Such a
   * member is usually just down, so the wait is short, and the check then continues without them.
   */
  doubtMs: 50,
  resendMs: 100,
  /** How long the result of a check is used before the check is repeated. */
  validMs: 1000,
  /** The delay between checks for a "doubt". It doubles with each one. */
  repeatMs: { min: 1000, max: 10_000 },
  /** A store counts as live for this long after a reply that required a quorum. */
  servingMs: 2000,
} as const;

type RunningCheck = {
  readonly reason: "outsiders" | "unknown-key" | "switch" | "doubt";
  /** True if the check began with the client's first member list. */
  readonly isFirst: boolean;
  readonly startedAt: Millis;
  /** When the last node responded, or `startedAt` if none has. */
  heardAt: Millis;
  /** The nodes to ask, or null if the check must hear from all nodes because it has seen two stores. */
  nodes: readonly Node[] | null;
  readonly askedAt: Map<Node, Millis>;
  readonly reports: Map<Node, StoreReport | null>;
};

type SplitCheckOptions = {
  readonly nodes: Nodes;
  readonly transport: Pick<
    ClientTransport,
    "sendNodeQuery" | "requestMembers" | "isSameNode" | "cluster"
  >;
  /** False if the application has selected a cluster by its ID. */
  readonly mayChooseCluster: boolean;
  /** Returns the store that the client is using, and when its quorum last replied. */
  readonly current: () => { readonly id: StoreId; readonly confirmedAt: Millis };
  /** Called when a check has ended. `move` is set if the client must go to another cluster. */
  readonly onEnded: (result: CheckResult) => void;
};

export type CheckResult = {
  /** A store that has proved to be the real one, next to one that began by accident. */
  readonly real: StoreId | null;
  /** A store that has proved not to be the real one. */
  readonly wrong: StoreId | null;
  readonly move: { readonly store: StoreFacts; readonly nodes: readonly Node[] } | null;
};

export class SplitCheck {
  /** The conflict that keeps the client from using any store, or null. */
  split: SplitReport | null = null;
  /** Called once for each conflict that the client continues in spite of. */
  onWarning: (text: string) => void = () => {};
  /** True until the first call of `advance`, and while a check runs. */
  needsTurn = true;
  readonly #options: SplitCheckOptions;
  #running: RunningCheck | null = null;
  #hasMemberList = false;
  #endedAt: Millis = distantPast;
  /** True if the last check asked all nodes, as a switch requires. */
  #hasAskedAll = false;
  #doubtCount = 0;
  /** True if the last check has shown that the client's store is live and the real one. */
  #mustStay = false;
  /** The last report from the client's own store, which may be gone by the next check. */
  #ownReport: StoreReport | null = null;
  #lastWarning = "";
  #firstTurnAt: Millis | null = null;
  /** The shortest estimate of how long a request takes if it begins with a handshake. */
  #firstRequestMs = 0;

  constructor(options: SplitCheckOptions) {
    this.#options = options;
  }

  /** Requests the member list along with the client's first requests, so that it adds no delay. */
  beforeRequest(node: Node): void {
    const { nodes, transport } = this.#options;
    if (this.#hasMemberList || nodes.all.length < 2) return;
    if (node.statusAt === distantPast) transport.requestMembers(node);
  }

  /** Called after the client has updated its nodes from the status of `sender`. */
  onMemberList(sender: Node, status: StoreStatus, now: Millis): void {
    const { addresses, revision, unheard = [] } = status;
    // A single node that knows only a wildcard address lists no members, but has a store.
    if (addresses.length === 0 && revision === null) return;
    const isFirst = !this.#hasMemberList;
    this.#hasMemberList = true;
    if (isFirst) this.#firstRequestMs = now - (this.#firstTurnAt ?? now);
    else if (!this.#isDoubtDue(now)) return;
    const { nodes, mayChooseCluster } = this.#options;
    const others = nodes.all.filter((node) => node !== sender);
    const isMember = ({ id, otherCluster }: Node): boolean =>
      otherCluster === null && addresses.some((member) => member.id === id);
    const outsiders = others.filter((node) =>
      isFirst ? node.isFormer || addresses.length === 0 : node.isGiven && !isMember(node),
    );
    const silent = others.filter(
      ({ id, isGiven }) => mayChooseCluster && isGiven && id !== null && unheard.includes(id),
    );
    if (outsiders.length + silent.length === 0) return;
    const reason = isFirst && outsiders.length > 0 ? "outsiders" : "doubt";
    const own = addresses.length <= 1 ? [sender] : [];
    this.#start(now, { reason, isFirst, nodes: [...outsiders, ...silent, ...own] });
  }

  /**
   * Called when a node denies a request because it does not know the client's named key, as a stray
   * store would. Returns true if the request should be retried, because another store may know it.
   */
  onUnknownKey(node: Node, pending: PendingRequest | undefined, now: Millis): boolean {
    const { nodes, mayChooseCluster } = this.#options;
    if (!this.#hasMemberList && mayChooseCluster && nodes.all.length > 1) {
      this.#hasMemberList = true;
      this.#firstRequestMs = now - (this.#firstTurnAt ?? now);
      this.#start(now, { reason: "unknown-key", isFirst: true, nodes: null });
    }
    const check = this.#running;
    if (check === null) return false;
    if (!check.reports.has(node)) check.reports.set(node, null);
    return check.reason === "unknown-key" && (pending === undefined || this.#canWait(pending, now));
  }

  /** Starts over with short delays between doubts, because the client has a different store now. */
  onStoreReplaced(): void {
    this.#doubtCount = 0;
  }

  /** Called when a node of another cluster has responded to a request that the check did not send. */
  onOtherCluster(node: Node, now: Millis): void {
    if (node.isGiven && this.#hasMemberList && this.#isDoubtDue(now))
      this.#start(now, { reason: "doubt", isFirst: false, nodes: [node] });
  }

  #isDoubtDue(now: Millis): boolean {
    const delayMs = exponentialBackoff(timing.repeatMs, this.#doubtCount);
    return this.#running === null && now >= addMs(this.#endedAt, delayMs);
  }

  onStatus(node: Node, response: { text: string; cluster: number }, now: Millis): void {
    const check = this.#running;
    if (check === null || check.reports.has(node)) return;
    const { cluster } = response;
    const status = parseNodeStatus(response.text);
    check.reports.set(node, status && { status, cluster, addresses: [node.address] });
    check.heardAt = now;
    // The first estimate is too high if the client started before its cluster did.
    this.#firstRequestMs = Math.min(this.#firstRequestMs, 3 * (now - check.startedAt));
    if (status !== null && !this.#isOwn({ cluster, id: status.identity?.id ?? noStore }))
      check.nodes = null;
  }

  #isOwn({ cluster, id }: Pick<StoreFacts, "cluster" | "id">): boolean {
    return cluster === this.#options.transport.cluster && id === this.#options.current().id;
  }

  get #silentMs(): number {
    return Math.min(Math.max(timing.silentMs, 1.5 * this.#firstRequestMs), timing.silentMsMax);
  }

  /** Returns true if the client must not switch to a different store yet. */
  delaysSwitch(pending: PendingRequest, now: Millis): boolean {
    if (this.#options.nodes.all.length < 2) return false;
    if (this.#running?.reason === "doubt") this.#running = null;
    if (this.#isOutdated(now) || !this.#hasAskedAll) this.#start(now, switchCheck);
    return this.split !== null || this.#mustStay || this.#canWait(pending, now);
  }

  /** Returns true if the request must not be sent or completed yet. */
  holds(pending: PendingRequest, now: Millis): boolean {
    if (this.#running === null && this.split === null) return false;
    if (pending.spec.kind !== "command" && pending.spec.kind !== "read") return false;
    if (this.#isOutdated(now)) this.#start(now, switchCheck);
    return this.split !== null || this.#canWait(pending, now);
  }

  /** True while a new client may still move to another cluster, so that watches should wait. */
  isChoosing(now: Millis): boolean {
    const check = this.#running;
    return check?.isFirst === true && this.#options.mayChooseCluster && now < this.#waitEnd(check);
  }

  /** Returns the time until which requests wait for the check, unless another node responds. */
  #waitEnd({ reason, isFirst, heardAt, nodes }: RunningCheck): Millis {
    if (reason !== "doubt" || (isFirst && nodes === null)) return addMs(heardAt, this.#silentMs);
    const doubtMs = Math.max(timing.doubtMs, 1.5 * this.#firstRequestMs);
    return isFirst ? addMs(heardAt, Math.min(doubtMs, this.#silentMs)) : distantPast;
  }

  /** A check that has found nothing so far must not cause a request to time out. */
  #canWait({ deadline }: PendingRequest, now: Millis): boolean {
    const check = this.#running;
    if (check === null || now >= this.#waitEnd(check)) return false;
    const { heardAt } = check;
    // A request that cannot wait for distant nodes may still have time to wait for close ones.
    const ms = now < addMs(heardAt, timing.silentMs) ? timing.silentMs : this.#silentMs;
    return deadline >= addMs(heardAt, 2 * ms);
  }

  #isOutdated(now: Millis): boolean {
    return this.#running === null && now >= addMs(this.#endedAt, timing.validMs);
  }

  #start(now: Millis, check: Pick<RunningCheck, "reason" | "isFirst" | "nodes">): void {
    this.#running ??= {
      ...check,
      startedAt: now,
      heardAt: now,
      askedAt: new Map(),
      reports: new Map(),
    };
    this.needsTurn = true;
    this.#ask(this.#running, now);
  }

  /** Sends the status requests that are due, and ends the check once it has a result. */
  advance(now: Millis): void {
    this.#firstTurnAt ??= now;
    const check = this.#running;
    this.needsTurn = check !== null;
    if (check === null) return;
    const isOver = this.#unanswered(check).length === 0;
    if (isOver || now >= addMs(check.heardAt, this.#silentMs) || this.#isDecided(check, now))
      this.#end(check, now);
    else this.#ask(check, now);
  }

  #unanswered(check: RunningCheck): readonly Node[] {
    const { nodes, transport } = this.#options;
    const settled = nodes.all.filter(
      (node) => check.reports.has(node) || node.refusedAt >= check.startedAt,
    );
    return (check.nodes ?? nodes.all).filter(
      (node) => !settled.some((other) => transport.isSameNode(node, other)),
    );
  }

  #ask(check: RunningCheck, now: Millis): void {
    for (const node of this.#unanswered(check)) {
      if (now < addMs(check.askedAt.get(node) ?? distantPast, timing.resendMs)) continue;
      check.askedAt.set(node, now);
      this.#options.transport.sendNodeQuery(node, splitCheckRequestId, { kind: "status" });
    }
  }

  /** Returns true if the silent nodes cannot change the verdict, because both stores have a leader. */
  #isDecided(check: RunningCheck, now: Millis): boolean {
    if (check.nodes !== null) return false;
    const stores = findStores(this.#reportsOf(check, now));
    const hasOwn = stores.some(({ cluster }) => cluster === this.#options.transport.cluster);
    return hasOwn && stores.length === 2 && stores.every(({ leader }) => leader !== null);
  }

  #reportsOf(check: RunningCheck, now: Millis): readonly StoreReport[] {
    const isServing = now < addMs(this.#options.current().confirmedAt, timing.servingMs);
    return [...check.reports.values()].flatMap((report) =>
      report === null ? [] : { ...report, isServing: isServing && this.#isOwnReport(report) },
    );
  }

  #isOwnReport({ cluster = 0, status }: StoreReport): boolean {
    return this.#isOwn({ cluster, id: status.identity?.id ?? noStore });
  }

  #end(check: RunningCheck, now: Millis): void {
    const { onEnded } = this.#options;
    this.#running = null;
    this.#endedAt = now;
    this.#hasAskedAll = check.nodes === null;
    if (check.reason === "doubt") this.#doubtCount += 1;
    const reports = this.#reportsOf(check, now);
    const real = this.#findRealStore(reports);
    const { conflict, target } = this.#choose(check, reports);
    const used = target ?? findStores(reports).find((store) => this.#isOwn(store));
    const isOwnReal = conflict?.real != null && this.#isOwn(conflict.real) && conflict.real.isLive;
    this.split =
      conflict !== null && blocks(conflict, check, isOwnReal)
        ? { explanation: explainConflict(conflict), advice: adviseOnConflict(conflict) }
        : null;
    this.#mustStay = isOwnReal;
    if (conflict !== null && this.split === null && used !== undefined) this.#warn(conflict, used);
    const nodes = [...check.reports].flatMap(([node, report]) =>
      report?.cluster === target?.cluster ? node : [],
    );
    const wrong = conflict?.real == null ? null : otherThan(conflict.real, conflict).id;
    onEnded({ real, wrong, move: target && { store: target, nodes } });
  }

  /**
   * Returns the conflict of the client's cluster, and the store of another cluster that the client
   * should move to, if any. That store can have lost to a third one, so it is judged as well.
   */
  #choose(
    check: RunningCheck,
    reports: readonly StoreReport[],
  ): { readonly conflict: Conflict | null; readonly target: StoreFacts | null } {
    const { transport, mayChooseCluster } = this.#options;
    const given = [...check.reports].flatMap(([node, report]) =>
      node.isGiven && report !== null ? report.cluster : [],
    );
    const visited = [transport.cluster];
    if (check.reason === "unknown-key") {
      const isUsable = ({ cluster, isLive }: StoreFacts) => isLive && given.includes(cluster);
      const target = findStores(reports).find(isUsable);
      if (target === undefined || target.cluster === transport.cluster)
        return { conflict: null, target: null };
      this.onWarning(formatUnknownKeyWarning(target));
      return { conflict: null, target };
    }
    let chosen: { conflict: Conflict | null; target: StoreFacts | null } | null = null;
    for (;;) {
      const own = visited.at(-1);
      const remaining = reports.filter(
        ({ cluster = 0 }) => !visited.slice(0, -1).includes(cluster),
      );
      const verdict = judgeStores(remaining, ({ cluster }) => cluster === own);
      if (verdict.kind === "single") return chosen ?? { conflict: null, target: null };
      const target = preferredStore(verdict, check);
      const mayMove = mayChooseCluster && target !== null && target.cluster !== own;
      if (!mayMove || !given.includes(target.cluster))
        return chosen ?? { conflict: verdict, target: null };
      chosen = { conflict: verdict, target };
      visited.push(target.cluster);
    }
  }

  /** Judges the reports together with the last one from the client's store, if that store is gone. */
  #findRealStore(reports: readonly StoreReport[]): StoreId | null {
    const own = reports.find((report) => this.#isOwnReport(report));
    const earlier = own === undefined && this.#ownReport !== null ? [this.#ownReport] : [];
    this.#ownReport = own ?? this.#ownReport;
    const verdict = judgeStores([...reports, ...earlier]);
    return verdict.kind !== "single" && verdict.real === verdict.earlier ? verdict.real.id : null;
  }

  #warn(conflict: Conflict, used: StoreFacts): void {
    const { kind, earlier, later } = conflict;
    // An application that has selected its cluster has no choice to make between unrelated ones.
    if (kind === "unrelated" && !this.#options.mayChooseCluster) return;
    const key = `${used.id} ${Math.min(earlier.id, later.id)} ${Math.max(earlier.id, later.id)}`;
    if (key === this.#lastWarning) return;
    this.#lastWarning = key;
    this.onWarning(formatClientWarning(conflict, used));
  }

  /** Returns the time at which `advance` must be called. */
  nextDeadline(now: Millis): Millis {
    const check = this.#running;
    if (check === null) return noDeadline;
    const waitEnd = this.#waitEnd(check);
    const end = waitEnd > now ? waitEnd : addMs(check.heardAt, this.#silentMs);
    return minTime(end, addMs(now, timing.resendMs));
  }

  /** Returns the time at which a held request must be looked at again. */
  resumeAt(now: Millis): Millis {
    return this.#running === null ? addMs(this.#endedAt, timing.validMs) : this.nextDeadline(now);
  }
}

const otherThan = (store: StoreFacts, { earlier, later }: Conflict): StoreFacts =>
  store === earlier ? later : earlier;

const switchCheck = { reason: "switch", isFirst: false, nodes: null } as const;

/**
 * Returns the store that a client should move to, or null if it should stay. A client that is at
 * work moves only to a store that is live and certain to be the real one. A new client has nothing
 * to lose, and all new clients must choose alike, so it also goes by the likelier answer.
 */
function preferredStore(conflict: Conflict, { isFirst }: RunningCheck): StoreFacts | null {
  const { kind, real, earlier, later, isOrdered } = conflict;
  if (real !== null) return real.isLive || isFirst ? real : null;
  if (!isFirst) return null;
  if (kind === "contested") return isOrdered ? earlier : null;
  return kind === "superseded" && !earlier.isLive ? later : null;
}

/**
 * Returns true if the conflict keeps the client from using either store. The nodes of two stores
 * with the same cluster ID accept the same requests, so a client cannot choose between them. A
 * client that is already working with the real store is not stopped because of a mere doubt.
 */
function blocks(conflict: Conflict, { reason }: RunningCheck, isOwnReal: boolean): boolean {
  const { kind, earlier, later, real } = conflict;
  if (earlier.cluster !== later.cluster) return false;
  if (kind === "split" && reason !== "doubt") return true;
  return real?.isLive === true && !isOwnReal && otherThan(real, conflict).leader !== null;
}
