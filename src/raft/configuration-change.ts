/**
 * Pure functions that compute the configuration resulting from a list of membership changes.
 * membership-change.ts decides whether a change may start.
 */
import { type Address, addressesEqual, isLoopback, isWildcard } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import type { NodeId } from "../base/ids.ts";
import { memberIds, membershipLimits } from "./membership.ts";
import type { Configuration, MemberInfo } from "./types.ts";

/**
 * One requested membership change. Several changes can take effect together. It is not an error to
 * request a change that is already in effect.
 */
export type ConfigurationChange =
  /**
   * Adds a server as a learner. If the server is going to replace an existing member (`replaces`),
   * it may use that member's address.
   */
  | { readonly kind: "add"; readonly member: MemberInfo; readonly replaces?: NodeId }
  /** Promotes a learner to a voter. */
  | { readonly kind: "promote"; readonly id: NodeId }
  | { readonly kind: "remove"; readonly id: NodeId }
  /**
   * Changes a member's address. The caller must have verified that the member responds at the new
   * address.
   */
  | { readonly kind: "move"; readonly member: MemberInfo };

/** The reason why a change is invalid. Retrying will not help. */
export type InvalidChangeReason =
  | "unknown-member"
  /** A current or former member has the same ID but a different data folder. */
  | "other-incarnation"
  | "address-taken"
  /**
   * The address is only valid on the member's own machine, but other members run on other machines.
   */
  | "local-address"
  | "last-voter"
  | "too-many-members";

export type ConfigurationChangeResult =
  | { readonly kind: "changed"; readonly target: Configuration }
  | { readonly kind: "noop" }
  | { readonly kind: "invalid"; readonly reason: InvalidChangeReason };

type ConfigurationDraft = {
  voters: Set<NodeId>;
  learners: Set<NodeId>;
  memberInfo: Map<NodeId, MemberInfo>;
};

/**
 * Applies a list of changes to `current`, which must not be a joint configuration, and returns the
 * target configuration.
 */
export function applyConfigurationChanges(
  current: Configuration,
  changes: readonly ConfigurationChange[],
): ConfigurationChangeResult {
  const draft: ConfigurationDraft = {
    voters: new Set(current.voters),
    learners: new Set(current.learners),
    memberInfo: new Map(current.memberInfo?.map((member) => [member.id, member])),
  };
  let changedCount = 0;
  for (const change of changes) {
    const result = applyChange(draft, change);
    if (result === "changed") changedCount += 1;
    else if (result !== "unchanged") return { kind: "invalid", reason: result };
  }
  if (changedCount === 0) return { kind: "noop" };
  if (draft.voters.size === 0) return { kind: "invalid", reason: "last-voter" };
  // The member limit must also hold for the joint configuration, which includes the current voters.
  const newMembersMax = membershipLimits.membersMax - current.voters.length;
  if (draft.voters.size + draft.learners.size > newMembersMax) {
    return { kind: "invalid", reason: "too-many-members" };
  }
  return { kind: "changed", target: toConfiguration(draft) };
}

function applyChange(
  draft: ConfigurationDraft,
  change: ConfigurationChange,
): "changed" | "unchanged" | InvalidChangeReason {
  const { voters, learners, memberInfo } = draft;
  switch (change.kind) {
    case "add":
      // The replaced member keeps its address until it is removed, unless the new member takes over
      // that address.
      if (change.replaces !== undefined && sharesAddress(draft, change.replaces, change.member)) {
        forgetAddress(draft, change.replaces);
      }
      return addLearner(draft, change.member);
    case "promote":
      if (voters.has(change.id)) return "unchanged";
      if (!learners.delete(change.id)) return "unknown-member";
      voters.add(change.id);
      return "changed";
    case "remove": {
      const wasMember = voters.delete(change.id) || learners.delete(change.id);
      // Forget only the address. The removed member's incarnation is kept so that no other server
      // can reuse its ID.
      forgetAddress(draft, change.id);
      return wasMember ? "changed" : "unchanged";
    }
    case "move": {
      const { id, address } = change.member;
      if (!isMember(draft, id)) return "unknown-member";
      // Addresses can be reused. If another member is still listed at the new address, that member
      // must have moved or been lost. Clear its outdated address.
      for (const other of memberInfo.values()) {
        if (other.id !== id && hasAddress(other, address)) forgetAddress(draft, other.id);
      }
      return setMemberInfo(draft, change.member);
    }
    default:
      return unreachable(change);
  }
}

function forgetAddress({ memberInfo }: ConfigurationDraft, id: NodeId): void {
  const known = memberInfo.get(id);
  if (known !== undefined) memberInfo.set(id, { ...known, address: null });
}

function sharesAddress({ memberInfo }: ConfigurationDraft, id: NodeId, added: MemberInfo): boolean {
  const known = memberInfo.get(id);
  return known !== undefined && hasAddress(known, added.address);
}

const isMember = ({ voters, learners }: ConfigurationDraft, id: NodeId): boolean =>
  voters.has(id) || learners.has(id);

function addLearner(
  draft: ConfigurationDraft,
  member: MemberInfo,
): "changed" | "unchanged" | InvalidChangeReason {
  const { id } = member;
  if (isMember(draft, id)) {
    const known = draft.memberInfo.get(id);
    return known === undefined || incarnationsDiffer(known.incarnation, member.incarnation)
      ? "other-incarnation"
      : "unchanged";
  }
  draft.learners.add(id);
  return setMemberInfo(draft, member);
}

function setMemberInfo(
  draft: ConfigurationDraft,
  member: MemberInfo,
): "changed" | "unchanged" | InvalidChangeReason {
  const { memberInfo } = draft;
  const known = memberInfo.get(member.id);
  if (known !== undefined && incarnationsDiffer(known.incarnation, member.incarnation)) {
    return "other-incarnation";
  }
  const others = [...memberInfo.values()].filter(({ id }) => id !== member.id);
  if (others.some((other) => hasAddress(other, member.address))) return "address-taken";
  if (isLocalAddress(member, others)) return "local-address";
  if (known !== undefined && hasAddress(known, member.address)) return "unchanged";
  const incarnation = known?.incarnation ?? member.incarnation;
  memberInfo.set(member.id, { id: member.id, address: member.address, incarnation });
  return "changed";
}

/**
 * Returns whether two incarnations are known to differ. An unknown incarnation (null) matches any
 * other.
 */
const incarnationsDiffer = (a: number | null, b: number | null): boolean =>
  a !== null && b !== null && a !== b;

const hasAddress = (member: MemberInfo, address: Address | null): boolean =>
  member.address !== null && address !== null && addressesEqual(member.address, address);

const sortedIds = (ids: Iterable<NodeId>): readonly NodeId[] => [...ids].sort((a, b) => a - b);

const toConfiguration = ({ voters, learners, memberInfo }: ConfigurationDraft): Configuration =>
  withInfo(
    { voters: sortedIds(voters), outgoing: [], learners: sortedIds(learners) },
    withoutLocalAddresses([...memberInfo.values()]),
  );

/**
 * Returns the configuration with `memberInfo` filled in for its members. The result also keeps the
 * incarnations of up to `formerMembersMax` former members.
 */
function withInfo(configuration: Configuration, known: readonly MemberInfo[]): Configuration {
  const members = new Set(memberIds(configuration));
  const byId = [...known].sort((a, b) => a.id - b.id);
  const former = byId
    .filter((info) => !members.has(info.id) && info.incarnation !== null)
    .map((info) => ({ ...info, address: null }))
    .slice(-membershipLimits.formerMembersMax);
  const memberInfo = [...byId.filter(({ id }) => members.has(id)), ...former].sort(
    (a, b) => a.id - b.id,
  );
  const { voters, outgoing, learners } = configuration;
  const groups = { voters, outgoing, learners };
  return memberInfo.length === 0 ? groups : { ...groups, memberInfo };
}

/**
 * Fills in missing member info and incarnations by calling `memberInfoOf`. The incarnation is
 * needed to distinguish a member from another server that uses the same ID.
 */
export function withMemberInfo(
  configuration: Configuration,
  memberInfoOf: (id: NodeId) => MemberInfo | null,
): Configuration {
  const { memberInfo = [] } = configuration;
  const missing = memberIds(configuration).filter((id) => !memberInfo.some((one) => one.id === id));
  const added = missing.flatMap((id) => memberInfoOf(id) ?? []);
  const completed = memberInfo.map((member) => ({
    ...member,
    incarnation: member.incarnation ?? memberInfoOf(member.id)?.incarnation ?? null,
  }));
  return withInfo(configuration, withoutLocalAddresses([...completed, ...added]));
}

/**
 * Replaces machine-local addresses with null (unknown). These are wildcard addresses, and loopback
 * addresses if some member runs on another machine. Such an address works only on the member's own
 * machine, so the other members must not use it.
 */
const withoutLocalAddresses = (members: readonly MemberInfo[]): MemberInfo[] =>
  members.map((member) =>
    isLocalAddress(member, members) ? { ...member, address: null } : member,
  );

/**
 * Returns true if this member's address is unusable for the other members. A wildcard address is
 * always unusable. A loopback address is usable only when all members are on one machine.
 */
function isLocalAddress({ address }: MemberInfo, members: readonly MemberInfo[]): boolean {
  if (address === null) return false;
  if (!isLoopback(address.host)) return isWildcard(address.host);
  const hosts = members.flatMap((other) => other.address?.host ?? []);
  return hosts.some((host) => !isLoopback(host) && !isWildcard(host));
}

/**
 * Returns the joint configuration C-old,new (dissertation 4.3). `leaving` contains the member info
 * of the voters being removed.
 */
export function enterJoint(
  current: Configuration,
  target: Configuration,
  leaving: readonly MemberInfo[],
): Configuration {
  const remaining = memberIds(target);
  const memberInfo = new Map(target.memberInfo?.map((member) => [member.id, member]));
  // `target` omits the addresses of the voters being removed. Those voters still vote in the joint
  // configuration, so their addresses are added back.
  for (const member of [...leaving, ...(current.memberInfo ?? [])]) {
    if (!remaining.includes(member.id)) memberInfo.set(member.id, member);
  }
  const { voters, learners } = target;
  return withInfo({ voters, outgoing: current.voters, learners }, [...memberInfo.values()]);
}

/** Returns C-new, the configuration that follows a joint configuration. */
export const leaveJoint = ({ voters, learners, memberInfo = [] }: Configuration): Configuration =>
  withInfo({ voters, outgoing: [], learners }, memberInfo);
