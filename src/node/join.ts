/**
 * Membership requests that a node sends on its own behalf. A node started with `--join` asks to be
 * added to the cluster as a learner. Once it has caught up, it asks to be promoted. A restarted
 * node announces its address if the log records a different address.
 *
 * A node with a non-empty journal never asks to be added again. An operator may have removed the
 * node on purpose and then restarted it with the same `--join` flag.
 */

import { type Address, addressesEqual, formatAddress } from "../base/address.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { type NodeStatus, parseNodeStatus } from "../client/status/node-status.ts";
import { type AdminResult, queryStatus, runAdminRequest } from "../connection/node-client.ts";
import { latestLevel } from "../machine/feature-level.ts";
import { lookupDirectly } from "../platform/direct-lookup.ts";
import { HostResolver } from "../platform/resolve-host.ts";
import { sleep } from "../platform/sleep.ts";
import type { AdminRefusalReason } from "../protocol/admin-messages.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { ConfigurationChange } from "../raft/configuration-change.ts";
import { isFounderAlone, isVoter, memberIds } from "../raft/membership.ts";
import type { Configuration, MemberInfo } from "../raft/types.ts";
import { releaseTooOldError } from "../replica/errors.ts";
import type { Replica } from "../replica/replica.ts";
import type { JournalIdentity } from "../storage/record.ts";
import { joinNeedsNoBootstrapError } from "./bootstrap-guard.ts";
import type { JoinOptions, NodeConfig } from "./config.ts";
import { StartCanceled } from "./life-cycle.ts";
import type { Logger } from "./logger.ts";

const membershipTiming = {
  discoverMs: 30_000,
  responseMs: 500,
  roundMs: 5_000,
  /** How long to wait before asking again, if no member has responded. */
  retryMs: 100,
  /** How often to check whether a host name has been resolved, while none has. */
  resolvedMs: 20,
} as const;

const resolver = new HostResolver({ lookupOutOfTurn: lookupDirectly });

/**
 * Returns false until the host name has been resolved, which this call starts. A request to a silent
 * name would wait for its lookup, although another member could respond at once.
 */
const isResolved = ({ host }: Address): boolean => resolver.addressesOf(host).length > 0;

/** The state of the node's data folder at startup. */
export type StartState = { readonly isFirstStart: boolean; readonly isLogEmpty: boolean };

type MembershipOptions = {
  readonly config: NodeConfig;
  readonly keys: RoleKeys;
  readonly identity: JournalIdentity;
  readonly start: StartState;
  readonly replica: Replica;
  readonly log: Logger;
  /** Aborted when the node stops. */
  readonly signal: AbortSignal;
  /**
   * Called once the node is a member: immediately for an existing member, or after a new node has
   * been added.
   */
  readonly onMember: () => void;
};

/**
 * Sends the membership requests that this node needs, and resolves once all of them are answered.
 * Rejects if the cluster refuses to add the node.
 */
export async function updateMembership(options: MembershipOptions): Promise<void> {
  const { config, start, log } = options;
  const { join } = config;
  if (join === null || !start.isLogEmpty) {
    options.onMember();
    await announceAddress(options);
  }
  if (join === null) return;
  if (start.isLogEmpty) {
    log.info(
      `n${config.id} is asking to join the cluster: ${join.addresses.map(formatAddress).join(", ")}`,
    );
    await checkMayJoinOnceReachable(options);
    const { replaces } = join;
    const result = await retryUntilAnswered(options, [
      { kind: "add", member: ownMemberInfo(options), ...(replaces === null ? {} : { replaces }) },
    ]);
    if (result?.kind === "refused") throw joinRefusedError(config, result.reason);
    options.onMember();
  }
  if (join.as === "voter") await requestPromotion(options, join);
}

/** Throws if the node was given `--join`, but has founded a cluster that has never had another member. */
export function checkNotFounder(
  { id, join, dataFolder }: NodeConfig,
  configuration: Configuration,
): void {
  if (join === null || !isFounderAlone(configuration, id)) return;
  throw new OperatorError({
    code: "join-refused",
    message: `node ${id} cannot join the cluster`,
    reason: `${dataFolder} holds a cluster of its own, whose writes the other cluster would never get`,
    suggestions: [
      "to join, start the node on an empty folder: --data FOLDER",
      "to keep using this store, start the node without --join",
    ],
    exitCode: exitCodes.usage,
    effect: "nothing was changed",
  });
}

/**
 * Throws if a running member would create a second cluster after losing its disk. Returns false if
 * no node has responded. The leader makes this check too, but it knows only its own settings.
 */
export async function checkMayJoin(
  { id, join, advertise }: NodeConfig,
  { keys, cluster }: { readonly keys: RoleKeys; readonly cluster: number },
): Promise<boolean> {
  if (join === null) return false;
  const asked = new Set([formatAddress(advertise)]);
  const ask = async (addresses: readonly Address[]): Promise<readonly NodeStatus[]> => {
    const byText = new Map(addresses.filter(isResolved).map((one) => [formatAddress(one), one]));
    const nodes = [...byText].flatMap(([text, address]) => (asked.has(text) ? [] : address));
    for (const text of byText.keys()) asked.add(text);
    const results = await queryStatus({ nodes, keys, timeoutMs: membershipTiming.responseMs });
    return results.flatMap((result) =>
      result.kind === "answered" && result.cluster === cluster
        ? (parseNodeStatus(result.text) ?? [])
        : [],
    );
  };
  const given = await ask(join.addresses);
  const listed = given.flatMap(({ addresses }) => addresses.map(({ address }) => address));
  const statuses = [...given, ...(await ask(listed))];
  const founder = statuses.find((status) => status.bootstrapsAlone && status.role !== "removed");
  if (founder !== undefined) throw joinNeedsNoBootstrapError(id, `node ${founder.id}`);
  return statuses.length > 0;
}

/** Repeats `checkMayJoin`, because the cluster may have been down when the journal was created. */
async function checkMayJoinOnceReachable(options: MembershipOptions): Promise<void> {
  const { config, keys, replica, log, signal } = options;
  const isChecked = (): Promise<boolean> =>
    checkMayJoin(config, { keys, cluster: replica.cluster });
  if (await isChecked()) return;
  log.info(`n${config.id} is waiting for a member to respond`);
  do await sleep(membershipTiming.retryMs);
  while (!signal.aborted && !(await isChecked()));
}

async function requestPromotion(
  options: MembershipOptions,
  { replaces }: JoinOptions,
): Promise<void> {
  const { config, log } = options;
  const { id } = config;
  const changes: ConfigurationChange[] = [{ kind: "promote", id }];
  if (replaces !== null) changes.push({ kind: "remove", id: replaces });
  const result = await retryUntilAnswered(options, changes);
  if (result?.kind === "done") {
    const removed = replaces === null ? "" : ` and replaces n${replaces}`;
    log.info(`n${id} is a voter now${removed}`);
  } else if (result?.kind === "refused") {
    log.warn(`n${id} cannot become a voter: ${refusalMessages[result.reason]}`);
  }
}

/**
 * Asks the leader to update this node's address if the address in the log is outdated. Without the
 * update, new members and clients could not reach the node.
 */
async function announceAddress(options: MembershipOptions): Promise<void> {
  const { config, start, replica, log } = options;
  if (start.isFirstStart) return;
  const { current } = replica.state.membership;
  const member = current.memberInfo?.find(({ id }) => id === config.id);
  if (member?.address != null && addressesEqual(member.address, config.advertise)) return;
  if (memberIds(current).length < 2 || !memberIds(current).includes(config.id)) return;
  const result = await retryUntilAnswered(options, [
    { kind: "move", member: ownMemberInfo(options) },
  ]);
  if (result?.kind !== "refused") return;
  const reason = refusalMessages[result.reason];
  log.warn(
    `n${config.id} cannot change its address to ${formatAddress(config.advertise)}: ${reason}`,
  );
}

/** Retries a membership change until the leader responds. Returns null if the node stops first. */
async function retryUntilAnswered(
  options: MembershipOptions,
  changes: readonly ConfigurationChange[],
): Promise<Exclude<AdminResult, { kind: "timed-out" }> | null> {
  const { config, keys, replica, log, signal } = options;
  const awaited =
    changes[0]?.kind === "move" ? "the leader to confirm its address" : "the membership change";
  let reported = "";
  while (!signal.aborted) {
    const result = await runAdminRequest({
      action: { kind: "change", changes },
      nodes: () => targetAddresses(options),
      clusterId: replica.cluster,
      keys,
      timeoutMs: membershipTiming.roundMs,
      signal,
    });
    if (result.kind !== "timed-out") return result;
    if (signal.aborted) break;
    // The response may have been lost. If our own log shows the promotion as committed, the request
    // succeeded.
    if (changes[0]?.kind === "promote" && isPromoted(config, replica.state))
      return { kind: "done" };
    const reason = result.reason ?? "no leader found";
    if (reason !== reported) log.info(`n${config.id} is waiting for ${awaited}: ${reason}`);
    reported = reason;
  }
  return null;
}

/**
 * Returns true if this node's promotion is complete. The current configuration must be committed
 * and list the node as a voter. If the node replaces another member, that member must have been
 * removed.
 */
export function isPromoted(
  { id, join }: Pick<NodeConfig, "id" | "join">,
  { membership, commitIndex }: Pick<Replica["state"], "membership" | "commitIndex">,
): boolean {
  const { current, configurationIndex } = membership;
  if (memberIds(current).some((member) => member === join?.replaces)) return false;
  return isVoter(current, id) && configurationIndex <= commitIndex;
}

/**
 * Returns the addresses to send membership requests to. The member addresses recorded in the log
 * come first, followed by the addresses from the command-line flags. The node's own address is left
 * out, and so are the host names that have not been resolved yet.
 */
function targetAddresses({ config, replica }: MembershipOptions): readonly Address[] {
  const known = memberIds(replica.state.membership.current).flatMap(
    (id) => replica.memberInfo(id)?.address ?? [],
  );
  const configured = [...(config.join?.addresses ?? []), ...config.peers.values()];
  return [...known, ...configured].filter(
    (candidate) => !addressesEqual(candidate, config.advertise) && isResolved(candidate),
  );
}

const ownMemberInfo = ({ config, identity }: MembershipOptions): MemberInfo => ({
  id: config.id,
  address: config.advertise,
  incarnation: identity.incarnation,
});

export const refusalMessages: Readonly<Record<AdminRefusalReason, string>> = {
  "unknown-member": "the node is not a member of the cluster",
  "other-incarnation": "the cluster has or had a member with this id and a different data folder",
  "address-taken": "another member has this address",
  "local-address":
    "its address is only valid on its own machine (pass the address that the other nodes use: --advertise HOST:PORT)",
  "last-voter": "the cluster would have no voters left",
  "too-many-members": "the cluster has reached the maximum number of members",
  "not-a-voter": "the node is not a voter",
  "no-successor": "the node is not responding or did not win its election; the leader is unchanged",
  "not-permitted": "this requires the cluster secret or an operator key",
  "release-too-old": "a node's release does not support the feature level",
  "unknown-request": "the leader's release does not support this request",
  "bootstrap-enabled": "the leader must be restarted with --no-bootstrap before it gets members",
};

function joinRefusedError(
  { id, dataFolder }: NodeConfig,
  reason: AdminRefusalReason,
): OperatorError {
  if (reason === "release-too-old")
    return releaseTooOldError(id, { level: null, supportedLevel: latestLevel });
  if (reason === "bootstrap-enabled") return joinNeedsNoBootstrapError(id, "the leader");
  return new OperatorError({
    code: "join-refused",
    message: `node ${id} cannot join the cluster`,
    reason: refusalMessages[reason],
    suggestions: [
      "use an id that has never belonged to a member: --id N",
      reason === "address-taken"
        ? "if the new node replaces the member that had this address: --replaces ID"
        : `if node ${id} lost its data, replace it with a new node: --id N --replaces ${id}`,
      `this attempt created an empty journal in ${dataFolder}: delete the folder if it contains nothing else`,
    ],
    exitCode: exitCodes.environment,
  });
}

/**
 * Asks the given nodes for their cluster ID. Throws `StartCanceled` if the signal is aborted before
 * one of them answers.
 */
export async function discoverClusterId(
  addresses: readonly Address[],
  keys: RoleKeys,
  signal: AbortSignal,
): Promise<number> {
  const deadline = performance.now() + membershipTiming.discoverMs;
  while (performance.now() < deadline) {
    if (signal.aborted) throw new StartCanceled();
    const timeoutMs = membershipTiming.responseMs;
    const nodes = addresses.filter(isResolved);
    for (const result of await queryStatus({ nodes, keys, timeoutMs })) {
      if (result.kind === "answered" && result.cluster !== 0) return result.cluster;
    }
    await sleep(nodes.length === 0 ? membershipTiming.resolvedMs : membershipTiming.responseMs);
  }
  throw new OperatorError({
    code: "no-cluster",
    message: "no node in the cluster is responding",
    reason: `tried ${addresses.map(formatAddress).join(", ")} for ${membershipTiming.discoverMs / 1000} s`,
    suggestions: [
      "check that the nodes in --join are running",
      "if the cluster has a secret, pass it: --secret-file FILE",
    ],
    exitCode: exitCodes.unreachable,
  });
}
