/**
 * Checks changes of the feature level (I28). The state machine model checks the level that each
 * command requires.
 */
import type { FeatureLevel, NodeId } from "../../../../src/base/ids.ts";
import {
  firstLevel,
  floorLevel,
  previousReleaseLevel,
} from "../../../../src/machine/feature-level.ts";
import { storeCodec } from "../../../../src/operations/messages.ts";
import type { DatagramToSend } from "../../../../src/protocol/datagram.ts";
import { memberIds } from "../../../../src/raft/membership.ts";
import { tallyVotes } from "../../../../src/raft/quorum.ts";
import type { RaftState } from "../../../../src/raft/state.ts";
import type { Entry } from "../../../../src/raft/types.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { Coverage } from "../coverage.ts";
import { Violation } from "./invariants.ts";

export class LevelChecker {
  /** The feature level at the end of the committed log. */
  level: FeatureLevel = firstLevel;
  /** True once the operator has asked for the latest level. */
  isUpgradeRequested = false;
  #hasCommands = false;
  #members: readonly NodeId[] = [];
  /**
   * The highest feature level that each server has ever supported. The current level cannot be
   * used, because a server may be rolled back right after it reports its level to the leader.
   */
  readonly #highestSupported = new Map<NodeId, number>();
  readonly #coverage: Coverage;

  constructor(coverage: Coverage) {
    this.#coverage = coverage;
  }

  onStarted({ id, supportedLevel }: SimServer): void {
    this.#highestSupported.set(id, Math.max(supportedLevel, this.#highestSupported.get(id) ?? 0));
  }

  /** Called after a step for each new entry in a running server's log. */
  onEntryAdded({ id, supportedLevel }: SimServer, entry: Entry): void {
    if (entry.kind === "level" && entry.body > supportedLevel)
      throw new Violation(
        "I28",
        `n${id} supports level ${supportedLevel}, but has entry ${entry.index} of level ${entry.body}`,
      );
  }

  /** Checks that a leader with a floor serves no call below it, even through a follower. */
  onSend({ id, supportedLevel, replica }: SimServer, datagrams: readonly DatagramToSend[]): void {
    if (supportedLevel < previousReleaseLevel || replica?.state.role.kind !== "leader") return;
    const { level } = replica.applier;
    if (level < floorLevel && datagrams.some(servesCall))
      throw new Violation("I28", `n${id} serves a client as the leader at level ${level}`);
  }

  onCommitted(leader: RaftState, entry: Entry): void {
    if (entry.kind === "level") this.#onRaised(leader, entry.index, entry.body);
    if (entry.kind === "configuration") {
      const members = memberIds(entry.body);
      const isKnown = this.#members.length > 0;
      if (isKnown)
        this.#checkSupport(
          members.filter((id) => !this.#members.includes(id)),
          entry.index,
        );
      this.#members = members;
    }
    this.#hasCommands ||= entry.kind === "command";
  }

  #onRaised({ membership }: RaftState, index: Entry["index"], level: FeatureLevel): void {
    if (level <= this.level)
      throw new Violation("I28", `entry ${index} raises level ${this.level} to ${level}`);
    if (this.level === previousReleaseLevel && !this.isUpgradeRequested)
      throw new Violation(
        "I28",
        `entry ${index} prevents a rollback without an operator's request`,
      );
    this.level = level;
    this.#coverage.add("levels-raised");
    if (this.#hasCommands) this.#coverage.add("levels-raised-later");
    const configuration = membership.configurationAt(index);
    this.#members = memberIds(configuration);
    if (level !== floorLevel) return this.#checkSupport(this.#members, index);
    if (this.#hasCommands) this.#coverage.add("levels-raised-to-floor");
    if (tallyVotes(configuration, (id) => this.#hasSupported(id)) !== "won")
      throw new Violation("I28", `entry ${index} sets level ${level} without a quorum's support`);
  }

  #hasSupported(id: NodeId): boolean {
    return (this.#highestSupported.get(id) ?? firstLevel) >= this.level;
  }

  #checkSupport(members: readonly NodeId[], index: number): void {
    const old = members.find((id) => !this.#hasSupported(id));
    if (old === undefined) return;
    throw new Violation(
      "I28",
      `n${old} is a member at entry ${index}, but has never supported level ${this.level}`,
    );
  }
}

function servesCall({ kind, body }: DatagramToSend): boolean {
  if (kind !== "response-batch") return kind === "read-index-response";
  return (
    storeCodec.decodeResponses(body)?.some(({ outcome }) => outcome.kind === "replied") === true
  );
}
