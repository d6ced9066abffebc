/**
 * Calculates the configuration that results from a list of membership changes. Pure functions; whether a change may
 * start now is decided in membership-change.ts.
 */
import { type Address, addressesEqual, isLoopback, isWildcard } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import type { NodeId } from "../base/ids.ts";
import { memberIds, membershipLimits } from "./membership.ts";
import type { Configuration, MemberInfo } from "./types.ts";

/** One requested change. Several of them can take effect together. A change that is already in effect is no error. */
export type ConfigurationChange =
  /** Adds a server as a learner. It can have the address of the member that it will replace. */
  | { readonly kind: "add"; readonly member: MemberInfo; readonly replaces?: NodeId }
  /** Makes a learner a voter. */
  | { readonly kind: "promote"; readonly id: NodeId }
  | { readonly kind: "remove"; readonly id: NodeId }
  /** Changes the address of a member. The caller has checked that the member responds there. */
  | { readonly kind: "move"; readonly member: MemberInfo };

/** Why a change is invalid. A retry does not help. */
export type InvalidChangeReason =
  | "unknown-member"
  /** The cluster has, or had, a member with this id but another data folder. */
  | "other-incarnation"
  | "address-taken"
  /** The address is only valid on the member's own machine, and other members are elsewhere. */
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

/** `current` must not be joint. */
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
  // The joint configuration also contains the current voters.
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
      // The replaced member stays reachable until it is removed, unless the new one has its address.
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
      // The incarnation stays, so that no other server gets this id.
      forgetAddress(draft, change.id);
      return wasMember ? "changed" : "unchanged";
    }
    case "move": {
      const { id, address } = change.member;
      if (!isMember(draft, id)) return "unknown-member";
      // Addresses are reused: another member had this one before it moved or was lost.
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

/** An unknown incarnation (null) matches every incarnation. */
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

/** Returns the configuration with the info of its members, and the incarnations of the latest former ones. */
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
 * Adds the member info and the incarnations that `configuration` lacks, from `memberInfoOf`. A member without a stored
 * incarnation could not be distinguished from another server with its id.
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
 * A server can know itself by an address that is only valid on its own machine. For the others this address is wrong, so
 * it is stored as unknown.
 */
const withoutLocalAddresses = (members: readonly MemberInfo[]): MemberInfo[] =>
  members.map((member) =>
    isLocalAddress(member, members) ? { ...member, address: null } : member,
  );

/** Loopback addresses are valid while all members are on one machine. */
function isLocalAddress({ address }: MemberInfo, members: readonly MemberInfo[]): boolean {
  if (address === null) return false;
  if (!isLoopback(address.host)) return isWildcard(address.host);
  const hosts = members.flatMap((other) => other.address?.host ?? []);
  return hosts.some((host) => !isLoopback(host) && !isWildcard(host));
}

/** Returns the joint configuration C-old,new (dissertation 4.3). `leaving` has the member info of removed voters. */
export function enterJoint(
  current: Configuration,
  target: Configuration,
  leaving: readonly MemberInfo[],
): Configuration {
  const remaining = memberIds(target);
  const memberInfo = new Map(target.memberInfo?.map((member) => [member.id, member]));
  // In `target`, a removed voter has no address any more. Until C-new is in force it is needed.
  for (const member of [...leaving, ...(current.memberInfo ?? [])]) {
    if (!remaining.includes(member.id)) memberInfo.set(member.id, member);
  }
  const { voters, learners } = target;
  return withInfo({ voters, outgoing: current.voters, learners }, [...memberInfo.values()]);
}

/** Returns C-new, which follows a joint configuration. */
export const leaveJoint = ({ voters, learners, memberInfo = [] }: Configuration): Configuration =>
  withInfo({ voters, outgoing: [], learners }, memberInfo);
