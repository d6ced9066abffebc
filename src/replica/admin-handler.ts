/**
 * Handles operator requests: membership changes, leadership transfers and feature level upgrades.
 *
 * Each request describes the desired end state and is therefore idempotent. The response says
 * whether that state has been reached, what the request is waiting for, or why the request was
 * rejected.
 *
 * A request for a membership change or a transfer also includes the configuration index or term
 * that the operator last saw. If that index or term is no longer current, the handler rejects the
 * request. A delayed duplicate therefore has no effect.
 */

import { assert, unreachable } from "../base/assert.ts";
import type { LogIndex, Millis, NodeId, Term } from "../base/ids.ts";
import type { AdminCommand, AdminOutcome } from "../protocol/admin-messages.ts";
import { applyConfigurationChanges, withMemberInfo } from "../raft/configuration-change.ts";
import {
  bestTransferTarget,
  transferObstacle,
  transferRefusal,
} from "../raft/leadership-transfer.ts";
import {
  hasQuorumAnswered,
  haveSameVoters,
  membershipChangeRefusal,
  requestHeartbeatRound,
} from "../raft/membership-change.ts";
import { proposalRefusal, type step } from "../raft/raft.ts";
import { knownLeader, type RaftState, reportEvent } from "../raft/state.ts";
import type { Configuration } from "../raft/types.ts";
import type { LevelKeeper } from "./level-keeper.ts";
import type { ReplicaTransport } from "./transport.ts";

type CommandOfKind<Kind> = Extract<AdminCommand, { readonly kind: Kind }>;

export class AdminHandler {
  readonly #state: RaftState;
  readonly #step: typeof step;
  readonly #transport: ReplicaTransport;
  readonly #levels: LevelKeeper;
  readonly #bootstrapsAlone: boolean;
  #hasReportedBootstrap = false;
  /** The first heartbeat round after the latest request to change the voters. */
  #probe: { readonly term: Term; readonly version: LogIndex; readonly round: number } | null = null;

  constructor(options: {
    state: RaftState;
    transport: ReplicaTransport;
    levels: LevelKeeper;
    step: typeof step;
    /** True if this server's settings would create a single-node cluster on an empty disk. */
    bootstrapsAlone: boolean;
  }) {
    this.#bootstrapsAlone = options.bootstrapsAlone;
    this.#step = options.step;
    this.#state = options.state;
    this.#transport = options.transport;
    this.#levels = options.levels;
  }

  handle(now: Millis, command: AdminCommand): AdminOutcome {
    if (this.#state.role.kind !== "leader") {
      const leader = knownLeader(this.#state);
      // A leader cannot verify that its own new address is reachable. It therefore sends its
      // address change to a follower first, and the follower verifies the address here (see
      // node/join.ts).
      if (this.#hasUnconfirmedMove(command, (id) => id === leader)) return addressNotConfirmed;
      return { kind: "not-leader", leader, address: this.#transport.addressText(leader) };
    }
    switch (command.kind) {
      case "change":
        return this.#change(now, command);
      case "transfer":
        return this.#transfer(now, command);
      case "upgrade": {
        const notReady = membershipChangeRefusal(this.#state, null);
        return notReady === null ? this.#levels.raise(now, command.level) : pending(notReady);
      }
      default:
        return unreachable(command);
    }
  }

  #change(now: Millis, command: CommandOfKind<"change">): AdminOutcome {
    const state = this.#state;
    const { changes, expectedVersion } = command;
    const notReady = membershipChangeRefusal(state, null);
    if (notReady !== null) return pending(notReady);
    // The first membership change writes every member's address and incarnation to the log, so that
    // all members learn them.
    const current = withMemberInfo(state.membership.current, (id) =>
      this.#transport.memberInfo(id),
    );
    const result = applyConfigurationChanges(current, changes);
    if (result.kind === "noop") return { kind: "done" };
    if (result.kind === "invalid") return { kind: "refused", reason: result.reason };
    const { me } = state.settings;
    if (this.#hasUnconfirmedMove(command, (id) => id !== me)) return addressNotConfirmed;
    for (const change of changes) {
      if (change.kind !== "add" || change.member.id === me) continue;
      if (this.#bootstrapsAlone) return this.#refuseJoin(change.member.id);
      const objection = this.#levels.checkNewMember(now, change.member.id, change.member.address);
      if (objection !== null) return objection;
    }
    const { target } = result;
    // A client's first attempt never has the version, which distinguishes it from the retries.
    const isNewRequest = expectedVersion !== state.membership.configurationIndex;
    const hasQuorum = haveSameVoters(current, target) || this.#probeVoters(target, isNewRequest);
    if (isNewRequest) return versionConflict(state);
    const refusal = membershipChangeRefusal(state, target);
    if (refusal !== null) return pending(refusal);
    if (!hasQuorum) return pending("would-lose-quorum");
    this.#step(state, now, {
      kind: "change-membership",
      target,
      leaving: current.memberInfo ?? [],
    });
    return started;
  }

  /** Logs the refusal too, because a joining node of an earlier release cannot decode it. */
  #refuseJoin(id: NodeId): AdminOutcome {
    const { me } = this.#state.settings;
    const text = `n${me} does not let n${id} join, because n${me} would create a second cluster after losing its disk; restart n${me} with --no-bootstrap`;
    if (!this.#hasReportedBootstrap) reportEvent(this.#state, "join-refused", text);
    this.#hasReportedBootstrap = true;
    return { kind: "refused", reason: "bootstrap-enabled" };
  }

  /**
   * Sends heartbeats for a new request, and returns whether a majority of the new voters has
   * answered since then. An earlier response could come from a voter that has crashed in the
   * meantime. A change that depended on that voter would leave the cluster without a leader.
   */
  #probeVoters(target: Configuration, isNewRequest: boolean): boolean {
    const state = this.#state;
    const { role, term } = state;
    assert(role.kind === "leader", "only a leader changes the voters");
    const version = state.membership.configurationIndex;
    if (isNewRequest || this.#probe?.term !== term || this.#probe.version !== version)
      this.#probe = { term, version, round: requestHeartbeatRound(state, role) };
    return hasQuorumAnswered(state, role, { target, round: this.#probe.round });
  }

  /**
   * Returns true if the command changes a member's address and the member has not yet responded at
   * the new address. Without this check, two wrong addresses could be enough for the cluster to
   * lose its quorum.
   *
   * This server can check a member only if it exchanges heartbeats with that member. `canCheck`
   * returns true for the members to check.
   */
  #hasUnconfirmedMove(command: AdminCommand, canCheck: (id: NodeId) => boolean): boolean {
    if (command.kind !== "change") return false;
    return command.changes.some((change) => {
      if (change.kind !== "move" || !canCheck(change.member.id)) return false;
      const { id, address } = change.member;
      return address === null || !this.#transport.peers.addresses.confirm(id, address);
    });
  }

  #transfer(now: Millis, command: CommandOfKind<"transfer">): AdminOutcome {
    const state = this.#state;
    if (command.target === state.settings.me) return { kind: "done" };
    if (proposalRefusal(state) !== null) return pending("transferring-leadership");
    if (command.expectedVersion !== state.term) return versionConflict(state);
    const target = command.target ?? bestTransferTarget(state);
    if (target === null) return { kind: "refused", reason: "no-successor" };
    const refusal = transferRefusal(state, target);
    switch (refusal) {
      case null: {
        const obstacle = transferObstacle(state, target);
        if (obstacle === "silent") return { kind: "refused", reason: "no-successor" };
        if (obstacle === "behind") return pending("not-caught-up");
        this.#step(state, now, { kind: "transfer-leadership", target });
        return started;
      }
      case "already-leader":
        return { kind: "done" };
      case "transferring-leadership":
        return pending(refusal);
      case "not-a-voter":
        return { kind: "refused", reason: refusal };
      case "not-leader":
        return { kind: "not-leader", leader: null, address: null };
      default:
        return unreachable(refusal);
    }
  }
}

const versionConflict = ({ membership, term }: RaftState): AdminOutcome => ({
  kind: "version-conflict",
  configurationIndex: membership.configurationIndex,
  term,
});

const addressNotConfirmed: AdminOutcome = { kind: "pending", reason: "address-not-confirmed" };

const started: AdminOutcome = { kind: "pending", reason: "started" };

/**
 * Converts the reason why Raft cannot act yet into a "pending" outcome. Callers have already
 * checked that this server is the leader, so "not-leader" is not expected here.
 */
const pending = (reason: NonNullable<ReturnType<typeof membershipChangeRefusal>>): AdminOutcome =>
  reason === "not-leader"
    ? { kind: "not-leader", leader: null, address: null }
    : { kind: "pending", reason };
