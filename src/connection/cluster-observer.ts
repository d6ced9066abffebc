/**
 * Polls the recent activity of every member of a cluster, even when there is no leader. The members
 * are discovered through the nodes that respond.
 */

import { type Address, addressesEqual, formatAddress } from "../base/address.ts";
import { idLimits, logIndex, type Millis, millis } from "../base/ids.ts";
import { AddressBook, type AddressEntry, type NodeAddress } from "../client/address-book.ts";
import { formatReachability } from "../client/request.ts";
import { mostUpToDate, type NodeStatus, parseNodeStatus } from "../client/status/node-status.ts";
import { type FeedMessage, NodeActivityReader } from "../diagnostics/reports/cluster-activity.ts";
import {
  combineStatuses,
  type NodeTarget,
  unresolvedError,
} from "../diagnostics/reports/cluster-status.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { ClientMachine } from "./client.ts";
import { askGateways } from "./cluster-search.ts";
import {
  createEndpointResolver,
  type Finding,
  hasResponded,
  onePerNode,
  type ResolvedTarget,
  type ResolveEndpoints,
  type SurveyTarget,
  surveyCluster,
} from "./cluster-survey.ts";
import { roundTrips, timeoutFor } from "./link-activity.ts";
import { NodeClient } from "./node-client.ts";

type ClusterObserverOptions = {
  /** The nodes to start with. They do not have to include every member. */
  readonly nodes: readonly NodeAddress[];
  /** The configured addresses, if `nodes` holds the IP addresses that their host names once had. */
  readonly namedNodes?: readonly Address[] | undefined;
  /**
   * Gateway URLs from which to get the node addresses if `nodes` is empty. `machine` must then
   * relay datagrams through these gateways.
   */
  readonly gateways?: readonly string[];
  readonly machine?: ClientMachine;
  /** The expected cluster ID, or 0 to accept any cluster. */
  readonly clusterId: number;
  readonly keys: RoleKeys;
  /** How long to wait for a response before reporting a node as silent. */
  readonly timeoutMs: number;
  /** The total time allowed for a request. See `NodeClient.ask`. */
  readonly limitMs?: number | undefined;
  /**
   * How long to wait for a node's host name to be resolved. Defaults to `timeoutMs`. The lookup
   * continues after that, and a later poll uses its result.
   */
  readonly lookupMs?: number | undefined;
  /** Whether to also observe the members that the nodes report. Defaults to true. */
  readonly followsMembers?: boolean;
  /**
   * Whether messages include events and log entries rather than just the current state. Defaults to
   * false.
   */
  readonly wantsEvents?: boolean;
  /** Called for every response, and whenever a node fails to respond. */
  readonly onMessage?: (message: FeedMessage) => void;
};

/** The outcome of polling one endpoint. */
type Answer = Pick<FeedMessage, "at" | "activity" | "error"> &
  Pick<Finding, "status" | "startedAt">;

type Observation = Finding & Answer;

export class ClusterObserver {
  readonly #options: ClusterObserverOptions;
  readonly #resolve: ResolveEndpoints;
  /** A poll sees the member lists of all nodes at once, so it need not wait for further lists. */
  readonly #book = new AddressBook<AddressEntry>({ formerMs: 0, createEntry: (entry) => entry });
  /** The pollers, by endpoint. A host name and its IP address share one. */
  readonly #pollers = new Map<string, ActivityPoller>();
  /** The result of the latest poll, with one observation for each node. */
  #latest: readonly Observation[] = [];
  #isClosed = false;

  constructor(options: ClusterObserverOptions) {
    const { machine, timeoutMs, lookupMs = timeoutMs } = options;
    this.#options = options;
    this.#resolve = createEndpointResolver(machine, lookupMs);
    this.#addInitial(options.nodes);
  }

  #addInitial(nodes: readonly NodeAddress[]): void {
    const { namedNodes } = this.#options;
    const isConfigured = (address: Address): boolean =>
      namedNodes?.some((named) => addressesEqual(named, address)) ?? true;
    for (const node of nodes) this.#book.addMember(node);
    this.#book.configure(nodes.map(({ address }) => address).filter(isConfigured));
  }

  /** The latest message from each node. */
  get messages(): readonly FeedMessage[] {
    return this.#latest.map(toMessage);
  }

  /**
   * Polls all known nodes, as well as any further members that those nodes report. Returns the
   * latest messages. `learned` lists members that this process knows about from other sources.
   */
  async observe(learned: readonly NodeAddress[] = []): Promise<readonly FeedMessage[]> {
    const { followsMembers = true, gateways = [], namedNodes, timeoutMs, limitMs } = this.#options;
    if (this.#book.all.length === 0 && gateways.length > 0) {
      const greetingMs = limitMs ?? timeoutFor(roundTrips.gateway, timeoutMs);
      this.#addInitial((await askGateways(gateways, greetingMs)).nodes);
    }
    const startedAt = wallClock();
    const findings = await surveyCluster({
      nodes: this.#firstTargets(),
      namedNodes: followsMembers ? namedNodes : [],
      resolve: this.#resolve,
      ask: (targets) => Promise.all(targets.map((target) => this.#ask(target))),
      unresolved: failure(unresolvedError),
      toReport,
      findMore: (found) => (followsMembers ? this.#findMissing(found, learned) : []),
    });
    this.#latest = followsMembers ? this.#record(findings, learned) : onePerNode(findings);
    // The pollers have already reported the other observations.
    for (const one of this.#latest) if (one.endpoint === undefined) this.#report(one);
    this.#closeUnusedPollers(startedAt);
    return this.messages;
  }

  /** Returns the address at which each node last responded, and all addresses of the other nodes. */
  #firstTargets(): readonly SurveyTarget[] {
    if (this.#latest.length === 0) return this.#book.all.map(toTarget);
    return this.#latest.flatMap((last): readonly SurveyTarget[] => {
      const same = { ...toTarget(last), endpoint: last.endpoint };
      if (hasResponded(last)) return [same];
      const known = this.#book.all.filter(({ id }) => id !== null && id === last.id);
      if (known.length === 0) return [toTarget(last)];
      // The last endpoint comes first, because a name's other addresses may belong to other nodes.
      return [same, ...known.map(toTarget)];
    });
  }

  /** Returns all known addresses of the listed nodes that have not responded. */
  #findMissing(found: readonly Finding[], learned: readonly NodeAddress[]): readonly NodeTarget[] {
    const statuses = statusesOf(found);
    const listed = [...listedIn(statuses), ...learned];
    const wanted = [...listed, ...found].flatMap(({ id }) => id ?? []);
    const known = this.#book.all.filter(({ id }) => id !== null && wanted.includes(id));
    return [...listed, ...known]
      .filter(({ id }) => !statuses.some((status) => status.id === id))
      .map(toTarget);
  }

  /** Updates the address book after a poll, and returns the observations to report. */
  #record(
    findings: readonly Observation[],
    learned: readonly NodeAddress[],
  ): readonly Observation[] {
    const book = this.#book;
    const now = wallClock();
    const statuses = statusesOf(findings);
    const nodes = onePerNode(findings);
    // Without a leader, there is no telling whether a node has been removed.
    const memberIds = leadersMembers(statuses) ?? nodes.flatMap(({ id }) => id ?? []);
    for (const node of nodes) book.addMember(node);
    if (statuses.length > 0) {
      // If the sources disagree about the node at an address, the last one wins.
      const responding = nodes.filter(hasResponded);
      book.onMembers([...learned, ...listedIn(statuses).reverse(), ...responding], now);
      book.forgetFormer(memberIds, now);
    }
    const isKnown = ({ address }: Finding): boolean => book.find(address) !== null;
    const current = onePerNode([
      ...findings.filter(isKnown),
      ...findings.filter((one) => !isKnown(one)),
    ]);
    // It is not a problem if a removed node or a forgotten address does not respond.
    return current.filter(
      (node) =>
        hasResponded(node) || (node.id === null ? isKnown(node) : memberIds.includes(node.id)),
    );
  }

  #ask(target: ResolvedTarget): Promise<Answer> {
    if (this.#isClosed) return Promise.resolve(failure("closed"));
    const key = formatAddress(target.endpoint);
    const poller = this.#pollers.get(key) ?? new ActivityPoller(target.endpoint, this.#options);
    this.#pollers.set(key, poller);
    return poller.ask((answer) => this.#report(toReport(target, answer)));
  }

  #report(observation: NodeAddress & Answer): void {
    if (!this.#isClosed) this.#options.onMessage?.(toMessage(observation));
  }

  /** Polls can overlap, so a poller is kept if any poll has used it since the given time. */
  #closeUnusedPollers(since: Millis): void {
    for (const [key, poller] of this.#pollers) {
      if (!poller.isIdleSince(since)) continue;
      this.#pollers.delete(key);
      poller.close();
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const poller of this.#pollers.values()) poller.close();
  }
}

const toTarget = ({ id, address }: NodeAddress): NodeTarget => ({ id, address, pid: null });

const toReport = (target: NodeTarget, answer: Answer): NodeTarget & Answer => ({
  ...target,
  ...answer,
  id: answer.status?.id ?? target.id,
});

const toMessage = ({ id, address, at, activity, error }: NodeAddress & Answer): FeedMessage => ({
  activity,
  error,
  node: id,
  at,
  address: formatAddress(address),
});

const failure = (error: string): Answer => ({
  at: wallClock(),
  activity: null,
  status: null,
  error,
});

const statusesOf = (findings: readonly Finding[]): readonly NodeStatus[] =>
  findings.flatMap(({ status }) => status ?? []);

/** Returns the entries of all member lists, beginning with the most up-to-date list. */
function listedIn(statuses: readonly NodeStatus[]): NodeAddress[] {
  const best = mostUpToDate(statuses);
  const others = statuses.filter((status) => status !== best);
  return [best, ...others].flatMap((status) => status?.addresses ?? []);
}

/** Returns the IDs of the members according to the leader, or null if no leader has responded. */
function leadersMembers(statuses: readonly NodeStatus[]): readonly number[] | null {
  const { members } = combineStatuses(statuses);
  return members && [...members.voters, ...members.outgoing, ...members.learners];
}

/**
 * The number of requests that the observer sends just to measure a node's clock offset, before
 * requesting any events. The first request for events is unsuitable for this measurement, because
 * that request would include a handshake and return all recorded events. The resulting long round
 * trip would skew the timestamps by 10 ms or more.
 */
const clockProbes = 8;

const nothingOlder = { after: idLimits.uint48Max, entriesAfter: logIndex(idLimits.uint48Max) };

/**
 * Returns the milliseconds since the Unix epoch. The value never decreases while the process runs.
 */
export const wallClock = (): Millis => millis(performance.timeOrigin + performance.now());

/** Polls one endpoint, and remembers which of its events have been read. */
class ActivityPoller {
  readonly #endpoint: Address;
  readonly #options: ClusterObserverOptions;
  readonly #reader = new NodeActivityReader();
  #probesLeft = clockProbes;
  #client: NodeClient | null = null;
  #pending: Promise<Answer> | null = null;
  #endedAt = wallClock();
  #isClosed = false;

  constructor(endpoint: Address, options: ClusterObserverOptions) {
    this.#endpoint = endpoint;
    this.#options = options;
  }

  isIdleSince(time: Millis): boolean {
    return this.#pending === null && this.#endedAt < time;
  }

  /**
   * Polls the node. If an earlier poll is still pending, returns its result instead of sending
   * another request, and does not call `onAnswer`.
   */
  ask(onAnswer: (answer: Answer) => void): Promise<Answer> {
    this.#pending ??= this.#request()
      .then((answer) => {
        onAnswer(answer);
        return answer;
      })
      .finally(() => {
        this.#pending = null;
        this.#endedAt = wallClock();
      });
    return this.#pending;
  }

  async #request(): Promise<Answer> {
    const { clusterId: cluster, keys, machine } = this.#options;
    const { timeoutMs, limitMs, wantsEvents = false } = this.#options;
    if (this.#client === null) {
      this.#client = await NodeClient.open(this.#endpoint, { cluster, keys, machine });
      // `close` may have been called while the socket was still opening.
      if (this.#isClosed) this.#client.close();
    }
    if (this.#isClosed) return failure("closed");
    const isProbe = wantsEvents && this.#probesLeft > 0;
    const wanted = wantsEvents && !isProbe ? this.#reader.request : nothingOlder;
    const sentAt = wallClock();
    const response = await this.#client.ask({ kind: "activity", ...wanted }, timeoutMs, limitMs);
    if (response?.kind !== "activity") {
      const { reachability } = this.#client;
      // No process is listening at the address.
      if (reachability.kind === "refused") return failure("stopped");
      return failure(this.#client.refusal ?? formatReachability(reachability));
    }
    const { activity } = response;
    const times = { sentAt, receivedAt: wallClock() };
    if (isProbe) {
      this.#probesLeft -= 1;
      this.#reader.readClock(activity, times);
      return this.#request();
    }
    const read = this.#reader.read(activity, times);
    // The node has restarted, so ask again to get everything since the restart.
    if (read === null) return this.#request();
    const status = parseNodeStatus(read.status);
    return { at: wallClock(), activity: read, status, startedAt: activity.startedAt, error: null };
  }

  close(): void {
    this.#isClosed = true;
    this.#client?.close();
  }
}
