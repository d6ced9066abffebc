/**
 * Looks for a second store at a client's addresses. The check requests the full status of the nodes,
 * and store-choice.ts decides what follows. It runs for one of these reasons:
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
} from "../../base/ids.ts";
import { isGiven } from "../address-book.ts";
import type { Call } from "../call.ts";
import type { Node, Nodes } from "../nodes.ts";
import type { SplitReport } from "../request.ts";
import { parseNodeStatus, type StoreStatus } from "../status/node-status.ts";
import type { ClientTransport } from "../transport.ts";
import type { KnownStore } from "./known-store.ts";
import { type Choice, type ClientView, chooseStore } from "./store-choice.ts";
import {
  adviseOnConflict,
  explainConflict,
  formatClientWarning,
  formatUnknownKeyWarning,
} from "./store-conflict.ts";
import { findStores, type StoreFacts, type StoreReport } from "./store-facts.ts";
import type { Conflict } from "./store-verdict.ts";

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
  /** The delay between checks for a "doubt". It doubles with each one, until the store is replaced. */
  repeatMs: { min: 1000, max: 10_000 },
} as const;

type RunningCheck = {
  readonly reason: ClientView["reason"];
  /** True for the client's first check, and its repetitions while a conflict blocks the client. */
  readonly isFirst: boolean;
  readonly startedAt: Millis;
  /** When the last node responded, or `startedAt` if none has. */
  heardAt: Millis;
  /** The nodes to ask, or null if the check must hear from all nodes because it has seen two stores. */
  nodes: readonly Node[] | null;
  readonly askedAt: Map<Node, Millis>;
  readonly reports: Map<Node, StoreReport | null>;
  /** True if another cluster that the client could have begun with does not know its named key. */
  isKeyUnknownElsewhere: boolean;
};

type EndedCheck = Pick<RunningCheck, "isFirst" | "nodes"> & { readonly store: KnownStore | null };

type SplitCheckOptions = {
  readonly nodes: Nodes;
  readonly transport: Pick<
    ClientTransport,
    "sendNodeQuery" | "requestMembers" | "isSameNode" | "cluster"
  >;
  /** False if the application has selected a cluster by its ID. */
  readonly mayChooseCluster: boolean;
  readonly current: () => KnownStore | null;
  /** Called when a check has ended, with the nodes that responded from the chosen store's cluster. */
  readonly onEnded: (choice: Choice, nodes: readonly Node[]) => void;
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
  #lastCheck: EndedCheck | null = null;
  #doubtCount = 0;
  /** True if the last check has shown that the client's store is live and the better one. */
  #mustStay = false;
  #lastUsed: StoreFacts | undefined;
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
    const { nodes, mayChooseCluster, current } = this.#options;
    const others = nodes.all.filter((node) => node !== sender);
    const isMember = ({ id, otherCluster }: Node): boolean =>
      otherCluster === null && addresses.some((member) => member.id === id);
    const outsiders = others.filter((node) =>
      isFirst ? !node.isListed || addresses.length === 0 : isGiven(node) && !isMember(node),
    );
    const silent = others.filter(
      (node) => mayChooseCluster && isGiven(node) && node.id !== null && unheard.includes(node.id),
    );
    // Only a full status shows whether the client's store was recovered.
    const lacksOrigin = current()?.isRestored === true && current()?.id !== this.#lastUsed?.id;
    if (outsiders.length + silent.length === 0 && (isFirst || !lacksOrigin)) return;
    const reason = isFirst && outsiders.length > 0 ? "outsiders" : "doubt";
    const own = addresses.length <= 1 || reason === "outsiders" || lacksOrigin ? [sender] : [];
    this.#start(now, { reason, isFirst, nodes: [...outsiders, ...silent, ...own] });
  }

  /**
   * Called when a node denies a request because it does not know the client's named key, as a second
   * store would. Returns true if the request should be retried, because another store may know it.
   */
  onUnknownKey(node: Node, pending: Call | undefined, now: Millis): boolean {
    const { nodes, mayChooseCluster } = this.#options;
    if (!this.#hasMemberList && mayChooseCluster && nodes.all.length > 1) {
      this.#hasMemberList = true;
      this.#firstRequestMs = now - (this.#firstTurnAt ?? now);
      this.#start(now, { reason: "unknown-key", isFirst: true, nodes: null });
    }
    const check = this.#running;
    if (check === null) return false;
    if (!check.reports.has(node)) check.reports.set(node, null);
    if (check.isFirst && mayChooseCluster && isGiven(node) && node.otherCluster !== null)
      check.isKeyUnknownElsewhere = true;
    return check.reason === "unknown-key" && (pending === undefined || this.#canWait(pending, now));
  }

  /** Called when a node of another cluster has responded to a request that the check did not send. */
  onOtherCluster(node: Node, now: Millis): void {
    if (isGiven(node) && this.#hasMemberList && this.#isDoubtDue(now))
      this.#start(now, { reason: "doubt", isFirst: false, nodes: [node] });
  }

  #isDoubtDue(now: Millis): boolean {
    const delayMs = exponentialBackoff(timing.repeatMs, this.#doubtCount);
    const isReplaced = this.#lastCheck?.store?.isReplaced === true;
    return this.#running === null && (isReplaced || now >= addMs(this.#endedAt, delayMs));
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
    return (
      cluster === this.#options.transport.cluster && id === (this.#options.current()?.id ?? noStore)
    );
  }

  get #silentMs(): number {
    return Math.min(Math.max(timing.silentMs, 1.5 * this.#firstRequestMs), timing.silentMsMax);
  }

  /** Returns true if the client must not switch to a different store yet. */
  delaysSwitch(pending: Call, now: Millis): boolean {
    if (this.#options.nodes.all.length < 2) return false;
    if (this.#running?.reason === "doubt") this.#running = null;
    if (this.#isOutdated(now) || this.#lastCheck?.nodes !== null) this.#start(now, switchCheck);
    return this.split !== null || this.#mustStay || this.#canWait(pending, now);
  }

  /** Returns true if the request must not be sent or completed yet. */
  holds(pending: Call, now: Millis): boolean {
    if (this.#running === null && this.split === null) return false;
    if (pending.spec.kind !== "command" && pending.spec.kind !== "read") return false;
    const isFirst = this.#lastCheck?.isFirst === true;
    if (this.#isOutdated(now)) this.#start(now, { ...switchCheck, isFirst });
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
  #canWait({ deadline }: Call, now: Millis): boolean {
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
      isKeyUnknownElsewhere: false,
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
    if (isOver || now >= addMs(check.heardAt, this.#silentMs)) this.#end(check, now);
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

  #end(check: RunningCheck, now: Millis): void {
    const { transport, mayChooseCluster, current, onEnded } = this.#options;
    this.#running = null;
    if (this.#lastCheck?.store?.isReplaced === true) this.#doubtCount = 0;
    this.#lastCheck = { isFirst: check.isFirst, nodes: check.nodes, store: current() };
    this.#endedAt = now;
    if (check.reason === "doubt") this.#doubtCount += 1;
    const stores = findStores([...check.reports.values()].filter((report) => report !== null));
    const nodesOf = ({ cluster }: StoreFacts): readonly Node[] =>
      [...check.reports].flatMap(([node, report]) => (report?.cluster === cluster ? node : []));
    const isGivenStore = (store: StoreFacts): boolean => nodesOf(store).some(isGiven);
    const choice = chooseStore({
      stores,
      given: mayChooseCluster ? stores.filter(isGivenStore) : [],
      cluster: transport.cluster,
      own: stores.find((store) => this.#isOwn(store)),
      lastUsed: this.#lastUsed,
      isNew: check.isFirst,
      reason: check.reason,
    });
    const { action, store, conflict } = choice;
    this.#lastUsed = store ?? this.#lastUsed;
    this.#mustStay = action === "stay";
    this.split = null;
    if (conflict && action === "wait")
      this.split = { explanation: explainConflict(conflict), advice: adviseOnConflict(conflict) };
    else if (store && conflict) this.#warn(conflict, store);
    else if (store && (action === "move" || check.isKeyUnknownElsewhere))
      this.onWarning(formatUnknownKeyWarning(store));
    onEnded(choice, store ? nodesOf(store) : []);
  }

  #warn(conflict: Conflict, used: StoreFacts): void {
    const { kind, earlier, later } = conflict;
    // An application that has selected its cluster has no choice to make between unrelated ones.
    if (kind === "unrelated" && !this.#options.mayChooseCluster) return;
    const key = `${used.id} ${earlier.id} ${later.id}`;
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

const switchCheck = { reason: "switch", isFirst: false, nodes: null } as const;
