/**
 * Asks every node of a cluster. A survey starts from some addresses, tries each IP address of a
 * host name, and follows the member lists in the responses. The caller chooses the request:
 * `queryCluster` asks for the status, and `ClusterObserver` for the recent activity.
 */
import { type Address, addressesEqual, formatAddress, isNumericHost } from "../base/address.ts";
import { clientLimits } from "../client/timing.ts";
import {
  hasOtherStore,
  type NodeStatusReport,
  type NodeTarget,
  unaskedMembers,
  withMemberIds,
} from "../diagnostics/reports/cluster-status.ts";
import { isMissingLoopback } from "../platform/local-hosts.ts";
import { HostResolver } from "../platform/resolve-host.ts";
import { type ClientMachine, realMachine } from "./client.ts";

/** A node to ask. If `endpoint` is set, the request goes there, and the host is not resolved. */
export type SurveyTarget = NodeTarget & { readonly endpoint?: Address | undefined };

export type ResolvedTarget = NodeTarget & { readonly endpoint: Address };

/** What a survey has found at one IP address of a target. */
export type Finding = NodeStatusReport & {
  /** The target's address. Only one finding of a host name also has that name as its `address`. */
  readonly via: Address;
  /** The address to which the request was sent. Undefined if the host name has no address. */
  readonly endpoint: Address | undefined;
  /** When the node's process started, if the response says so. */
  readonly startedAt?: number | undefined;
};

export type ResolveEndpoints = (address: Address) => Promise<readonly Address[]>;

/**
 * The minimum time allowed for resolving a node's host name. A caller may choose a very short
 * timeout because its nodes are close, but the name server may not be.
 */
const lookupMsMin = 1000;

/**
 * Returns a function that finds the addresses to which a node's requests can be sent. It waits up
 * to `lookupMs` for the first lookup of each name, and afterward uses the latest known result.
 */
export function createEndpointResolver(
  machine: ClientMachine = realMachine,
  lookupMs = Number.POSITIVE_INFINITY,
): ResolveEndpoints {
  // When datagrams are relayed through a gateway, the gateway resolves the host names.
  if (machine.openSocket !== realMachine.openSocket) return async (address) => [address];
  const resolver = new HostResolver();
  return async ({ host: name, port }) => {
    const found = await resolver.resolve(name, Math.max(lookupMs, lookupMsMin));
    // No socket can be opened for a missing loopback address, and that would fail the whole survey.
    const hosts = found.filter((host) => found.length === 1 || !isMissingLoopback(host));
    return hosts.slice(0, clientLimits.nodesMax).map((host) => ({ host, port }));
  };
}

type Survey<Answer, Report> = {
  readonly nodes: readonly SurveyTarget[];
  /**
   * The configured addresses, if `nodes` holds IP addresses that their host names once had. The
   * names are asked if `nodes` leads to no member, and are reported only if a node responds.
   */
  readonly namedNodes?: readonly Address[] | undefined;
  readonly resolve: ResolveEndpoints;
  /** Sends a request to each endpoint, and returns the answers in the same order. */
  readonly ask: (targets: readonly ResolvedTarget[]) => Promise<readonly Answer[]>;
  /** The answer that stands for a host name without an address. */
  readonly unresolved: Answer;
  readonly toReport: (target: NodeTarget, answer: Answer) => Report;
  /** Returns the nodes to ask next. By default, these are the members that have not responded. */
  readonly findMore?: (findings: readonly Finding[]) => readonly NodeTarget[];
};

/** Runs a survey, which asks each endpoint once. A node can have several findings. */
export async function surveyCluster<Answer, Report extends NodeStatusReport>(
  survey: Survey<Answer, Report>,
): Promise<readonly (Report & Finding)[]> {
  const { nodes, namedNodes = [], findMore = unaskedMembers } = survey;
  const answers = new Map<string, Answer>();
  const visited = new Set<string>();
  const findings: (Report & Finding)[] = [];
  const keyOf = ({ id, address }: NodeTarget): string => `${id}=${formatAddress(address)}`;
  const follow = async (first: readonly SurveyTarget[]): Promise<void> => {
    for (let targets = first; targets.length > 0;) {
      for (const target of targets) visited.add(keyOf(target));
      findings.push(...(await askTargets(survey, targets, answers)));
      targets = findMore(findings).filter((target) => !visited.has(keyOf(target)));
    }
  };
  await follow(nodes);
  if (findings.some(knowsMembers)) return findings;
  const names = namedNodes.filter(({ host }) => !isNumericHost(host));
  const targets = names.map((address) => ({ id: null, address, pid: null }));
  const responses = (await askTargets(survey, targets, answers)).filter(hasResponded);
  findings.push(...responses);
  if (responses.length > 0) await follow(findMore(findings));
  return findings;
}

export const hasResponded = ({ error }: NodeStatusReport): boolean => error === null;

/** A node that is still joining lists no members. Neither does a single node without a port. */
const knowsMembers = ({ status }: Finding): boolean =>
  status !== null && (status.role === "leader" || status.addresses.length > 0);

/** Asks the targets' endpoints that are missing from `answers`, and adds their answers to it. */
async function askTargets<Answer, Report extends NodeStatusReport>(
  { resolve, ask, unresolved, toReport }: Survey<Answer, Report>,
  targets: readonly SurveyTarget[],
  answers: Map<string, Answer>,
): Promise<readonly (Report & Finding)[]> {
  const resolved = await Promise.all(
    targets.map(async ({ endpoint, ...target }) => ({
      target,
      endpoints: endpoint === undefined ? await resolve(target.address) : [endpoint],
    })),
  );
  const unasked = new Map<string, ResolvedTarget>();
  for (const { target, endpoints } of resolved)
    for (const endpoint of endpoints) {
      const key = formatAddress(endpoint);
      if (!answers.has(key) && !unasked.has(key)) unasked.set(key, { ...target, endpoint });
    }
  const results = unasked.size === 0 ? [] : await ask([...unasked.values()]);
  for (const [at, key] of [...unasked.keys()].entries()) answers.set(key, results[at]!);
  return resolved.flatMap(({ target, endpoints }): (Report & Finding)[] => {
    const via = target.address;
    if (endpoints.length === 0)
      return [{ ...toReport(target, unresolved), via, endpoint: undefined }];
    const found = endpoints.map((endpoint) => ({
      ...toReport(target, answers.get(formatAddress(endpoint))!),
      via,
      endpoint,
    }));
    // If a name leads to several nodes, the response of another node does not explain a failure.
    const mayBeTarget = ({ other }: Finding): boolean =>
      other === undefined || target.id === null || other.status.id === target.id;
    const named = found.find(hasResponded) ?? found.find(mayBeTarget) ?? found[0]!;
    // If the target has an ID, a failure at another address of its name says nothing about it.
    const others = found.filter(
      (one) => one !== named && (target.id === null || hasResponded(one)),
    );
    return [named, ...others.map((one) => ({ ...one, address: one.endpoint }))];
  });
}

/**
 * Returns one finding for each node, sorted by ID. It is the first response from the node, or the
 * first failure if the node has not responded at any address.
 */
export function onePerNode<Found extends Finding>(findings: readonly Found[]): readonly Found[] {
  const all = withIdsByEndpoint(withMemberIds(withIdsByEndpoint(findings)));
  const identified = all.filter(({ id }) => id !== null);
  // A name can have further addresses at which no member runs, such as those of another IP version.
  const unidentified = all.filter(
    ({ id, via }) => id === null && !identified.some((one) => addressesEqual(one.via, via)),
  );
  const failed = identified
    .filter((one) => !hasResponded(one))
    .map((one) => (hasOwnName(one, identified) ? { ...one, address: one.via } : one));
  const kept: Found[] = [];
  for (const finding of [...identified.filter(hasResponded), ...failed, ...unidentified])
    if (!kept.some((other) => isSameNode(finding, other))) kept.push(finding);
  return kept.sort((a, b) => (a.id ?? Infinity) - (b.id ?? Infinity));
}

/** Identifies a silent member that the caller knows by name and its peers by IP, or the reverse. */
const withIdsByEndpoint = <Found extends Finding>(findings: readonly Found[]): readonly Found[] =>
  findings.map((finding) => {
    const member = findings.find((one) => one.id !== null && hasSameEndpoint(one, finding));
    return { ...finding, id: finding.id ?? member?.id ?? null };
  });

/** Returns whether the host name through which a node was found leads to no other node. */
const hasOwnName = ({ id, via }: Finding, identified: readonly Finding[]): boolean =>
  identified.every((other) => other.id === id || !addressesEqual(other.via, via));

const hasSameEndpoint = (a: Finding, b: Finding): boolean =>
  addressesEqual(a.endpoint ?? a.via, b.endpoint ?? b.via);

function isSameNode(a: Finding, b: Finding): boolean {
  if (a.id !== b.id) return false;
  if (a.id === null)
    return (
      addressesEqual(a.address, b.address) || (addressesEqual(a.via, b.via) && a.error === b.error)
    );
  if (a.status === null || b.status === null) return true;
  // Two stores can each have a node with this ID.
  return !hasOtherStore(a.status, b.status) && a.startedAt === b.startedAt;
}
