/**
 * Brings what only a member knows, such as its capacity, into the log. Each member announces such a *fact* to the others. The
 * leader compares the announcements with its state machine, and proposes a command if they differ. The machine defines the facts.
 */
import { addMs, distantPast, type FeatureLevel, type Millis, type NodeId } from "../base/ids.ts";
import type { Sexp } from "../base/sexpr.ts";
import type { Announcement } from "../protocol/peer-messages.ts";
import { memberIds } from "../raft/membership.ts";
import type { RaftState } from "../raft/state.ts";
import type { Configuration } from "../raft/types.ts";
import type { Applier } from "./applier.ts";
import type { TimerProposer } from "./timer-proposer.ts";

/** No timer is set for them: a server has a turn with each heartbeat, and about once a second unless it is asleep. */
const timing = { announceMs: 900, urgentAnnounceMs: 20, urgentForMs: 2000 } as const;

/** The last announcement of each member that this process has heard, its own included. */
export type Heard<Message> = ReadonlyMap<
  NodeId,
  { readonly message: Message; readonly at: Millis }
>;

export type Fact<Message extends Announcement = Announcement> = {
  readonly kind: Message["kind"];
  /** From these feature levels on, members announce the fact, and the leader proposes its command. */
  readonly levels: { readonly announced: FeatureLevel; readonly proposed: FeatureLevel };
  /** After a start or a change of members, silent members are asked more often. */
  readonly isUrgent: boolean;
  /** What this server tells a member. `wantsAnswer`: it has not heard that one yet. null: it takes no part. */
  announcement(wantsAnswer: boolean): Message | null;
  /** The answer to an announcement that wants one, if it is not an announcement like the others. */
  answer?(question: Message): Message;
  /** For a fact that must be in the log before the leader handles requests. */
  readonly precondition?: Precondition;
  /** Called before each round of announcements. Returns false if there is no need for it. */
  beginRound(heard: Heard<Message>): boolean;
  /** On the leader. Returns null if the machine is up to date. */
  command(heard: Heard<Message>, now: Millis): Uint8Array | null;
  /** Fields for the status of a node. */
  describe(heard: Heard<Message>): readonly Sexp[];
};

/** These methods are called in every turn of the leader, so they must be fast. */
export type Precondition = {
  /** Called before the inputs of a turn, and again before its requests if the inputs have made this server the leader. */
  beginTurn(now: Millis): void;
  /** Whether a round of announcements, or a call of `command`, must not wait for the next regular one. */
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
  #configuration: Configuration | null = null;
  #urgentUntil: Millis = distantPast;
  /** Whether the machine is to be compared with the announcements, as soon as this server can propose. */
  #isCheckDue = false;
  /** Requests wait until this server has applied the entries of earlier terms. */
  #awaitsApply = false;
  #wasLeader = false;

  constructor(fact: Fact, options: FactKeeperOptions) {
    this.#fact = fact;
    this.#options = options;
  }

  /** Ignores the announcements of other facts. */
  onMessage(now: Millis, from: NodeId, message: Announcement): void {
    if (message.kind !== this.#fact.kind) return;
    const wantsAnswer = "wantsAnswer" in message && message.wantsAnswer;
    const answer = wantsAnswer ? this.#fact.answer?.(message) : undefined;
    if (answer !== undefined) return this.#options.transport.sendLevelMessage(from, answer);
    this.#heard.set(from, { message, at: now });
    this.#isCheckDue = true;
    if (wantsAnswer) this.#send(from);
  }

  beginTurn(now: Millis): void {
    this.#wasLeader = this.#options.state.role.kind === "leader";
    if (this.#wasLeader) this.#fact.precondition?.beginTurn(now);
  }

  /** Called once per turn, before the requests of clients are handled. Returns false if they must wait. */
  prepareRequests(now: Millis): boolean {
    const { applier, proposer, state } = this.#options;
    const { precondition, levels } = this.#fact;
    const { role } = state;
    this.#awaitsApply = false;
    if (precondition === undefined || role.kind !== "leader") return true;
    if (!this.#wasLeader) precondition.beginTurn(now);
    if (applier.level >= levels.announced && precondition.needsRound(now)) this.#announce(now);
    // Until then, not even the level is known.
    this.#awaitsApply = applier.applied < role.firstIndexOfTerm;
    if (this.#awaitsApply) return false;
    if (applier.level < levels.proposed) return true;
    if (this.#isCheckDue || precondition.needsCheck(now)) {
      const command = () => this.#fact.command(this.#heard, now);
      this.#isCheckDue = !proposer.proposeBeforeRequests(now, command);
    }
    return precondition.isMet();
  }

  /** Whether `prepareRequests` can go on, because of the entries that this turn has applied. */
  get needsTurn(): boolean {
    const { applier, state } = this.#options;
    const { role } = state;
    return this.#awaitsApply && role.kind === "leader" && applier.applied >= role.firstIndexOfTerm;
  }

  /** Called once per turn. */
  advance(now: Millis): void {
    const { applier, proposer, state } = this.#options;
    const { levels, isUrgent } = this.#fact;
    if (applier.level < levels.announced) return;
    if (isUrgent && state.membership.current !== this.#configuration) {
      this.#configuration = state.membership.current;
      this.#urgentUntil = addMs(now, timing.urgentForMs);
      this.#announceAt = now;
    }
    if (now >= this.#announceAt) this.#announce(now);
    if (this.#fact.precondition !== undefined) return;
    if (!this.#isCheckDue || state.role.kind !== "leader" || applier.level < levels.proposed)
      return;
    this.#isCheckDue = !proposer.proposeIfReady(now, () => this.#fact.command(this.#heard, now));
  }

  #announce(now: Millis): void {
    const { membership, settings } = this.#options.state;
    const heard = this.#heard;
    const others = memberIds(membership.current).filter((id) => id !== settings.me);
    const isUrgent = now < this.#urgentUntil && others.some((id) => !heard.has(id));
    this.#announceAt = addMs(now, isUrgent ? timing.urgentAnnounceMs : timing.announceMs);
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

  describe(): readonly Sexp[] {
    return this.#fact.describe(this.#heard);
  }
}
