/**
 * Decides when the feature level (machine/feature-level.ts) is raised, and which commands and members it admits.
 *
 * Servers ask each other for the highest level that they support. A release without levels ignores the question, and
 * drops every append that contains a "level" entry. So it never acknowledges that entry, or a command after it.
 *
 * The leader raises the level in two cases. A new cluster gets the highest level that all its initial members support.
 * Later, an operator requests a level, and every member must have confirmed it within the last election timeout: an older
 * answer may be from a process that was replaced by an earlier release since.
 */

import type { Address } from "../base/address.ts";
import {
  addMs,
  distantPast,
  type FeatureLevel,
  featureLevel,
  indexBefore,
  type Millis,
  type NodeId,
  type Term,
} from "../base/ids.ts";
import { firstLevel } from "../machine/feature-level.ts";
import type { AdminOutcome } from "../protocol/admin-messages.ts";
import type { LevelMessage } from "../protocol/peer-messages.ts";
import { memberIds } from "../raft/membership.ts";
import { proposalRefusal, type step } from "../raft/raft.ts";
import { type RaftState, reportEvent } from "../raft/state.ts";
import type { Applier } from "./applier.ts";
import type { ReplicaTransport } from "./transport.ts";

type PeerLevel = {
  /** null: the peer has not announced one. */
  level: FeatureLevel | null;
  /** When the newest question that the peer has answered was asked. */
  confirmedAt: Millis;
  askedAt: Millis;
  /** Questions since its last answer. */
  unanswered: number;
};

/** Number of questions after which the leader reports that a new node does not answer. */
const questionsBeforeWarning = 20;

/** Servers that are remembered. The oldest is dropped. */
const peersMax = 128;

type LevelKeeperOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly applier: Pick<Applier, "applied" | "level">;
  readonly transport: ReplicaTransport;
  readonly supportedLevel: FeatureLevel;
};

export class LevelKeeper {
  readonly #options: LevelKeeperOptions;
  readonly #peers = new Map<NodeId, PeerLevel>();
  /** Whether this server is an initial member of a cluster that is starting, and has not decided on its level. */
  #isFounding: boolean;
  /** The last "level" entry that this server has appended as leader. */
  #proposed: { readonly term: Term; readonly level: FeatureLevel } | null = null;

  constructor(options: LevelKeeperOptions) {
    this.#options = options;
    const { state, supportedLevel } = options;
    const isInitialMember = memberIds(state.membership.current).length > 0;
    this.#isFounding = supportedLevel > firstLevel && isInitialMember && state.log.lastIndex === 0;
  }

  onMessage(
    from: NodeId,
    { kind, level, askedAt }: Extract<LevelMessage, { kind: "request" | "response" }>,
  ): void {
    const { transport, supportedLevel } = this.#options;
    const peer = this.#peer(from);
    if (kind === "request") {
      peer.level ??= level;
      return transport.sendLevelMessage(from, { kind: "response", level: supportedLevel, askedAt });
    }
    // An answer with a later time than the last question was meant for an earlier process of this
    // server.
    if (askedAt < peer.confirmedAt || askedAt > peer.askedAt) return;
    peer.level = level;
    peer.confirmedAt = askedAt as Millis;
    peer.unanswered = 0;
  }

  /**
   * Called once per turn. The initial members ask each other while they confirm their identities, so the first leader
   * usually knows all levels when it is elected. If a member is still silent an election timeout later, the cluster stays at level 1.
   */
  advanceFounding(now: Millis, isConfirmingIdentities: boolean): void {
    if (!this.#isFounding) return;
    const { state, supportedLevel } = this.#options;
    const { role } = state;
    const others = this.#otherMembers();
    const silent = others.filter((id) => this.#peer(id).level === null);
    if (role.kind === "leader" || isConfirmingIdentities)
      for (const id of silent) this.#ask(now, id);
    if (role.kind !== "leader") {
      this.#isFounding = state.commitIndex === 0;
      return;
    }
    const isOverdue = now >= addMs(role.electedAt, state.settings.timing.electionMsMax);
    if (silent.length > 0 && !isOverdue) return;
    this.#isFounding = false;
    const levels = others.map((id) => this.#peer(id).level ?? firstLevel);
    const level = featureLevel(Math.min(supportedLevel, ...levels));
    // An earlier leader of the new cluster may have decided already.
    if (level > firstLevel && this.levelInLog() === firstLevel) this.#propose(now, level);
  }

  /** The level after the last entry, committed or not. Searches the entries that are not applied, so call it only at a start. */
  levelInLog(): FeatureLevel {
    const { state, applier } = this.#options;
    for (let at = state.log.lastIndex; at > applier.applied; at = indexBefore(at)) {
      const entry = state.log.entryAt(at);
      if (entry.kind === "level") return entry.body;
    }
    return applier.level;
  }

  /** On the leader: whether it may propose a command of this level. "undecided": it will know in a moment. */
  admitsCommand(level: FeatureLevel): "yes" | "no" | "undecided" {
    if (level <= this.#options.applier.level) return "yes";
    if (level > this.#options.supportedLevel) return "no";
    const coming = this.#levelAtEndOfLog();
    return this.#isFounding || coming === null || level <= coming ? "undecided" : "no";
  }

  /** On the leader: null if the node may become a member, otherwise the answer to its request. */
  checkNewMember(now: Millis, id: NodeId, address: Address | null): AdminOutcome | null {
    const { state, transport } = this.#options;
    const required = this.#levelAtEndOfLog();
    if (required === null) return { kind: "pending", reason: "no-commit-in-term" };
    if (required === firstLevel) return null;
    if (address !== null) transport.peers.addresses.confirm(id, address);
    const wasWarned = this.#peer(id).unanswered >= questionsBeforeWarning;
    const level = this.#confirmedLevel(now, id);
    if (level !== null) return level >= required ? null : releaseTooOld;
    if (!wasWarned && this.#peer(id).unanswered >= questionsBeforeWarning) {
      const text =
        `n${state.settings.me} does not add n${id}: n${id} does not confirm feature level ${required}. ` +
        "It cannot be reached at its address, or it runs an older release";
      reportEvent(state, "peer-rejected", text);
    }
    // A release without levels can decode this reason.
    return { kind: "pending", reason: "address-not-confirmed" };
  }

  /** On the leader, while no membership change is in progress: handles the request of an operator. */
  raise(now: Millis, level: FeatureLevel): AdminOutcome {
    const { applier, supportedLevel } = this.#options;
    if (level <= applier.level) return { kind: "done" };
    if (level > supportedLevel) return releaseTooOld;
    const coming = this.#levelAtEndOfLog();
    if (coming === null) return { kind: "pending", reason: "no-commit-in-term" };
    if (level <= coming) return { kind: "pending", reason: "started" };
    const levels = this.#otherMembers().map((id) => this.#confirmedLevel(now, id));
    if (levels.some((supported) => supported !== null && supported < level)) return releaseTooOld;
    if (levels.includes(null)) return { kind: "pending", reason: "level-not-confirmed" };
    this.#propose(now, level);
    return { kind: "pending", reason: "started" };
  }

  /** null until the leader has applied the entries of earlier terms. */
  #levelAtEndOfLog(): FeatureLevel | null {
    const { state, applier } = this.#options;
    const { role } = state;
    if (role.kind !== "leader") return null;
    if (this.#proposed?.term === state.term) return this.#proposed.level;
    return applier.applied < role.firstIndexOfTerm ? null : applier.level;
  }

  #propose(now: Millis, level: FeatureLevel): void {
    const { state } = this.#options;
    if (proposalRefusal(state) !== null) return;
    this.#options.step(state, now, { kind: "propose-level", level });
    this.#proposed = { term: state.term, level };
    reportEvent(
      state,
      "level-raised",
      `n${state.settings.me} raises the feature level to ${level}`,
    );
  }

  /** Asks the server again, and returns the level of its last answer if that is recent. */
  #confirmedLevel(now: Millis, id: NodeId): FeatureLevel | null {
    this.#ask(now, id);
    const { level, confirmedAt } = this.#peer(id);
    return now < addMs(confirmedAt, this.#options.state.settings.timing.electionMsMax)
      ? level
      : null;
  }

  /** At most once per heartbeat interval. */
  #ask(now: Millis, id: NodeId): void {
    const { state, transport, supportedLevel: level } = this.#options;
    const peer = this.#peer(id);
    if (now < addMs(peer.askedAt, state.settings.timing.heartbeatMs)) return;
    peer.askedAt = Math.floor(now) as Millis;
    peer.unanswered += 1;
    transport.sendLevelMessage(id, { kind: "request", level, askedAt: peer.askedAt });
  }

  #peer(id: NodeId): PeerLevel {
    const known = this.#peers.get(id);
    if (known !== undefined) return known;
    if (this.#peers.size >= peersMax) this.#peers.delete(this.#peers.keys().next().value!);
    const added = { level: null, confirmedAt: distantPast, askedAt: distantPast, unanswered: 0 };
    this.#peers.set(id, added);
    return added;
  }

  #otherMembers(): readonly NodeId[] {
    const { membership, settings } = this.#options.state;
    return memberIds(membership.current).filter((id) => id !== settings.me);
  }
}

const releaseTooOld: AdminOutcome = { kind: "refused", reason: "release-too-old" };
