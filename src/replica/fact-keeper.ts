/**
 * Records per-member information, such as a member's capacity, in the replicated log. Each such
 * piece of information is called a *fact*, and the state machine defines which facts exist.
 *
 * Each member announces its facts to the other members. The leader compares the announced values
 * with the values in its state machine. If a value differs, the leader proposes a command to update
 * the state machine.
 */
import { addMs, distantPast, type FeatureLevel, type Millis, type NodeId } from "../base/ids.ts";
import type { Announcement } from "../protocol/peer-messages.ts";
import type { MachineStatus } from "../protocol/status.ts";
import { memberIds } from "../raft/membership.ts";
import type { RaftState } from "../raft/state.ts";
import type { Configuration } from "../raft/types.ts";
import type { Applier } from "./applier.ts";
import type { TimerProposer } from "./timer-proposer.ts";

/**
 * Intervals between announcements. Announcements need no timer of their own, because the replica
 * already runs on every heartbeat. Unless the replica is asleep, it runs about once a second or
 * more often.
 */
const timing = { announceMs: 900, urgentAnnounceMs: 20, urgentForMs: 2000 } as const;

/**
 * The latest announcement from each member, as known to this process. This node's own announcement
 * is included.
 */
export type Heard<Message> = ReadonlyMap<
  NodeId,
  { readonly message: Message; readonly at: Millis }
>;

export type Fact<Message extends Announcement = Announcement> = {
  readonly kind: Message["kind"];
  /**
   * The feature levels required for this kind of per-member information. Members announce the
   * information once the cluster has reached level `announced`. The leader records it in the log
   * once the cluster has reached level `proposed`.
   */
  readonly levels: { readonly announced: FeatureLevel; readonly proposed: FeatureLevel };
  /**
   * If true, this node sends its announcements more often right after startup or a membership
   * change, as long as there is a member that it has not heard from yet.
   */
  readonly isUrgent: boolean;
  /** If true, the value depends on the feature level, and is announced as soon as that changes. */
  readonly followsLevel?: boolean;
  /**
   * Returns the message in which this server announces its own value, or null if it has nothing to
   * announce. `wantsAnswer` is true if this server has not heard from the recipient yet.
   */
  announcement(wantsAnswer: boolean): Message | null;
  /**
   * Builds the reply to an announcement whose sender asked for a reply. If this method is omitted,
   * a regular announcement is sent as the reply.
   */
  answer?(question: Message): Message;
  /**
   * Set if the leader must record this kind of information in the log before it can handle client
   * requests.
   */
  readonly precondition?: Precondition;
  /** Called before each round of announcements. Returns false to skip the round. */
  beginRound(heard: Heard<Message>): boolean;
  /**
   * Returns the command that the leader should propose, or null if the state machine is already up
   * to date.
   */
  command(heard: Heard<Message>, now: Millis): Uint8Array | null;
  /** Returns the fields to add to the node's status. */
  describe(heard: Heard<Message>): MachineStatus;
};

/**
 * Hooks for a `Fact` (per-member information) that must be in the log before the leader handles
 * client requests. The leader calls these hooks on every replica turn, so they must be fast.
 */
export type Precondition = {
  /**
   * Called on the leader at the start of each replica turn, before any inputs are processed. If
   * this server becomes the leader during a turn, the call is made later in that turn, just before
   * client requests are handled.
   */
  beginTurn(now: Millis): void;
  /**
   * `needsRound` returns true if a round of announcements must start now, ahead of schedule.
   * `needsCheck` returns true if `Fact.command` must be called now.
   */
  needsRound(now: Millis): boolean;
  needsCheck(now: Millis): boolean;
  isMet(): boolean;
};

type FactKeeperOptions = {
  readonly state: RaftState;
  readonly applier: Pick<Applier, "level" | "applied">;
  readonly transport: { sendLevelMessage(to: NodeId, message: Announcement): void };
  readonly proposer: Pick<TimerProposer, "proposeIfReady" | "proposeBeforeRequests">;
};

export class FactKeeper {
  readonly #fact: Fact;
  readonly #options: FactKeeperOptions;
  readonly #heard = new Map<NodeId, { readonly message: Announcement; readonly at: Millis }>();
  #announceAt: Millis = distantPast;
  #announcedLevel: FeatureLevel | null = null;
  #configuration: Configuration | null = null;
  #urgentUntil: Millis = distantPast;
  /**
   * True if this server needs to compare the members' announcements with the state machine. It does
   * so as soon as it can propose log entries.
   */
  #isCheckDue = false;
  /**
   * True while client requests are waiting for this new leader to apply the entries from earlier
   * terms.
   */
  #awaitsApply = false;
  #wasLeader = false;

  constructor(fact: Fact, options: FactKeeperOptions) {
    this.#fact = fact;
    this.#options = options;
  }

  /**
   * Handles an announcement from another member. Ignores announcements whose kind does not match
   * the fact that this keeper manages.
   */
  onMessage(now: Millis, from: NodeId, message: Announcement): void {
    if (message.kind !== this.#fact.kind) return;
    const wantsAnswer = "wantsAnswer" in message && message.wantsAnswer;
    const answer = wantsAnswer ? this.#fact.answer?.(message) : undefined;
    if (answer !== undefined) return this.#options.transport.sendLevelMessage(from, answer);
    this.#heard.set(from, { message, at: now });
    this.#isCheckDue = true;
    if (wantsAnswer) this.#send(from);
  }

  /** If false, `beginTurn`, `prepareRequests` and `needsTurn` have nothing to do. */
  get hasPrecondition(): boolean {
    return this.#fact.precondition !== undefined;
  }

  beginTurn(now: Millis): void {
    this.#wasLeader = this.#options.state.role.kind === "leader";
    if (this.#wasLeader) this.#fact.precondition?.beginTurn(now);
  }

  /**
   * Proposes any per-member information that must be in the log before client requests are handled
   * (see `Precondition`). Does nothing if this keeper manages no such information. Returns false if
   * the requests must wait. Called before the requests are handled, once per iteration of the
   * replica's event loop.
   */
  prepareRequests(now: Millis): boolean {
    const { applier, proposer, state } = this.#options;
    const { precondition, levels } = this.#fact;
    const { role } = state;
    this.#awaitsApply = false;
    if (precondition === undefined || role.kind !== "leader") return true;
    if (!this.#wasLeader) precondition.beginTurn(now);
    const { level } = applier;
    if (level >= levels.announced && precondition.needsRound(now)) this.#announce(now);
    // Until the leader has applied the entries from earlier terms, it does not even know the
    // current feature level.
    this.#awaitsApply = applier.applied < role.firstIndexOfTerm;
    if (this.#awaitsApply) return false;
    if (level < levels.proposed) return true;
    if (this.#isCheckDue || precondition.needsCheck(now)) {
      const command = () => this.#fact.command(this.#heard, now);
      this.#isCheckDue = !proposer.proposeBeforeRequests(now, command);
    }
    return precondition.isMet();
  }

  /**
   * True if another turn should run immediately, because this turn applied the entries that
   * `prepareRequests` was waiting for.
   */
  get needsTurn(): boolean {
    const { applier, state } = this.#options;
    const { role } = state;
    return this.#awaitsApply && role.kind === "leader" && applier.applied >= role.firstIndexOfTerm;
  }

  /**
   * Sends any announcements that are due. On the leader, also proposes a command if the announced
   * values differ from those in the state machine. For a fact that has a `precondition`,
   * `prepareRequests` proposes the command instead. Called once per replica turn.
   */
  advance(now: Millis): void {
    const { applier, proposer, state } = this.#options;
    const { levels, isUrgent, followsLevel = false } = this.#fact;
    const { level } = applier;
    if (level < levels.announced) return;
    if (isUrgent && state.membership.current !== this.#configuration) {
      this.#configuration = state.membership.current;
      this.#urgentUntil = addMs(now, timing.urgentForMs);
      this.#announceAt = now;
    }
    const isOutdated = followsLevel && level !== this.#announcedLevel;
    if (now >= this.#announceAt || isOutdated) this.#announce(now);
    if (this.#fact.precondition !== undefined) return;
    if (!this.#isCheckDue || state.role.kind !== "leader" || level < levels.proposed) return;
    this.#isCheckDue = !proposer.proposeIfReady(now, () => this.#fact.command(this.#heard, now));
  }

  #announce(now: Millis): void {
    const { membership, settings } = this.#options.state;
    const heard = this.#heard;
    const others = memberIds(membership.current).filter((id) => id !== settings.me);
    const isUrgent = now < this.#urgentUntil && others.some((id) => !heard.has(id));
    this.#announceAt = addMs(now, isUrgent ? timing.urgentAnnounceMs : timing.announceMs);
    this.#announcedLevel = this.#options.applier.level;
    const message = this.#fact.announcement(false);
    if (message === null) return;
    for (const id of heard.keys()) if (!others.includes(id)) heard.delete(id);
    heard.set(settings.me, { message, at: now });
    if (!this.#fact.beginRound(heard)) return;
    this.#isCheckDue = true;
    for (const id of others) this.#send(id);
  }

  #send(to: NodeId): void {
    const message = this.#fact.announcement(!this.#heard.has(to));
    if (message !== null) this.#options.transport.sendLevelMessage(to, message);
  }

  describe(): MachineStatus {
    return this.#fact.describe(this.#heard);
  }
}
