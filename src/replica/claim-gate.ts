/**
 * Keeps empty claims (machine/claims.ts) out of the log. A new job wakes every idle worker, but only
 * one of them gets it. The leader proposes the first claim, and holds the others until that one has
 * been applied. It then *skips* those that would change nothing: it answers them from its state.
 *
 *     new ─┬─ (held) ─┬─ proposed
 *          └──────────┴─ skipped
 *
 * The session has no record of a skipped claim, so a late copy of it could take a job that no worker
 * would run. Each claim therefore names a term, and no copy of a skipped claim is ever executed:
 *
 * - The leader of that term remembers the claims that it has skipped, and declines their copies.
 * - The leader of a later term declines the claim, unless the session already has its reply.
 * - The leader of an earlier term never skips the claim. Its entry is either applied before a later
 *   leader decides, or is never committed, because that leader first applies an entry of its own.
 *
 * A skipped claim needs no read index. If the leader has been deposed, the reply is stale, but it
 * names its revision, and the worker's watch reports all later changes.
 */
import { assert, must } from "../base/assert.ts";
import { type LogIndex, type Millis, millis, type Term } from "../base/ids.ts";
import type { Claim, ClaimPreview, MachineClaims } from "../machine/claims.ts";
import type { SessionId } from "../machine/sessions.ts";
import { clusterTimeAfter } from "../raft/roles.ts";
import type { RaftState } from "../raft/state.ts";
import type { AcceptedWrite } from "./admission/write-queue.ts";
import type { Applier } from "./applier.ts";

type Host = {
  readonly state: RaftState;
  readonly applier: Applier;
  /** Returns null while the state machine's clock is about to be set. */
  readonly expiryTime: () => Millis | null;
  /** Called when a held claim can be decided again. */
  readonly onReleased: (write: AcceptedWrite) => void;
};

type ClaimId = { readonly session: SessionId; readonly sequence: number };

/** A claim that has passed all other checks, and has no copy that is pending in this term. */
export type CheckedClaim = ClaimId & {
  readonly now: Millis;
  readonly claim: Claim;
  readonly write: AcceptedWrite;
  readonly decoded: unknown;
  readonly body: Uint8Array;
};

export type ClaimDecision =
  | { readonly kind: "propose" }
  /** The gate keeps the write until it calls `onReleased`. */
  | { readonly kind: "hold" }
  | { readonly kind: "skip"; readonly reply: unknown }
  | { readonly kind: "busy" };

/** A claim in the log that has not been applied yet, and the claims that wait for it. */
type ProposedClaim = {
  readonly index: LogIndex;
  readonly claim: Claim;
  readonly held: AcceptedWrite[];
};

/** The total of a source's proposed claims, and the newest of them. */
type Demand = { readonly items: number; readonly last: ProposedClaim };

/** The claims of a session that were held or skipped. Those below `acknowledged` count as skipped. */
type SessionClaims = { acknowledged: number; readonly states: Map<number, "held" | "skipped"> };

/** Bounds the work of a preview. If more items than this are available, no claim is held. */
const previewedItemsMax = 64;
/** The sessions that have ended are forgotten each time this many have been added. */
const sessionsPerCleanup = 1024;

const propose: ClaimDecision = { kind: "propose" };
const unknownOutcome: ClaimPreview<unknown> = { reply: null, leavesItems: false };

export class ClaimGate {
  readonly #host: Host;
  /** The term in which this server leads, or null. The other fields belong to that term. */
  #term: Term | null = null;
  /** In log order. */
  #proposed: ProposedClaim[] = [];
  readonly #demands = new Map<string, Demand>();
  readonly #sessions = new Map<SessionId, SessionClaims>();
  #addedSessions = 0;

  constructor(host: Host) {
    this.#host = host;
  }

  /** If the leadership has changed, releases the held claims and forgets the old term. */
  followLeadership(): void {
    const { role, term } = this.#host.state;
    const leaderTerm = role.kind === "leader" ? term : null;
    if (leaderTerm === this.#term) return;
    this.#term = leaderTerm;
    this.#demands.clear();
    this.#sessions.clear();
    for (const { held } of this.#proposed.splice(0)) held.forEach(this.#host.onReleased);
  }

  decide(checked: CheckedClaim): ClaimDecision {
    const { state, applier } = this.#host;
    const { claim, decoded, body, sequence } = checked;
    assert(state.role.kind === "leader", "only a leader decides on a claim");
    assert(this.#term === state.term, "the gate follows the leadership");
    if (claim.term === undefined || claim.term > state.term) return propose;
    if (applier.applied < state.role.firstIndexOfTerm) return { kind: "busy" };
    const session = this.#machine.sessionOf(decoded, body);
    if (session === null) return propose;
    const known = this.#claimsOf(checked.session, session.acknowledged);
    const earlier = sequence < known.acknowledged ? "skipped" : known.states.get(sequence);
    let decision: ClaimDecision;
    if (claim.term < state.term || earlier === "skipped") decision = this.#decline(checked);
    else if (session.needsRenewal) decision = propose;
    else decision = this.#decideByPreview(checked, earlier === "held");
    if (decision.kind === "propose") known.states.delete(sequence);
    else if (sequence >= known.acknowledged)
      known.states.set(sequence, decision.kind === "hold" ? "held" : "skipped");
    return decision;
  }

  #decideByPreview(checked: CheckedClaim, wasHeld: boolean): ClaimDecision {
    const demand = this.#demands.get(checked.claim.source);
    if (demand === undefined) {
      const { reply } = this.#preview(checked, 1);
      return reply === null ? propose : { kind: "skip", reply };
    }
    // If the proposed claims cannot take all items, waiting for them would only delay the rest.
    const preview = this.#preview(checked, Math.min(demand.items, previewedItemsMax));
    if (preview.leavesItems) return propose;
    // A claim is held only once. Otherwise it could take an item long after its client has died.
    if (wasHeld)
      return preview.reply === null
        ? this.#decline(checked)
        : { kind: "skip", reply: preview.reply };
    demand.last.held.push(checked.write);
    return { kind: "hold" };
  }

  #preview({ now, decoded }: CheckedClaim, items: number): ClaimPreview<unknown> {
    const { state, applier, expiryTime } = this.#host;
    assert(state.role.kind === "leader", "only a leader previews a claim");
    if (expiryTime() === null || !applier.isSettled) return unknownOutcome;
    // Raft's clock may not have advanced in this turn yet, and a worker sets its timer by the reply.
    const time = millis(Math.floor(clusterTimeAfter(state, state.role, now - state.now)));
    return this.#machine.preview(decoded, time, items);
  }

  #decline({ decoded }: CheckedClaim): ClaimDecision {
    return { kind: "skip", reply: this.#machine.decline(decoded) };
  }

  get #machine(): MachineClaims {
    return must(this.#host.applier.machine.claims, "the state machine has claims");
  }

  #claimsOf(session: SessionId, acknowledged: number): SessionClaims {
    let known = this.#sessions.get(session);
    if (known === undefined) {
      if (++this.#addedSessions % sessionsPerCleanup === 0) this.#forgetEndedSessions();
      known = { acknowledged, states: new Map() };
      this.#sessions.set(session, known);
    }
    if (acknowledged <= known.acknowledged) return known;
    known.acknowledged = acknowledged;
    for (const sequence of known.states.keys())
      if (sequence < acknowledged) known.states.delete(sequence);
    return known;
  }

  #forgetEndedSessions(): void {
    for (const session of this.#sessions.keys())
      if (!this.#machine.hasSession(session)) this.#sessions.delete(session);
  }

  /** Returns true if the claim is held or skipped. Its client's later writes need not wait for it. */
  mayBePassed({ session, sequence }: ClaimId): boolean {
    return this.#sessions.get(session)?.states.has(sequence) === true;
  }

  onProposed(claim: Claim, index: LogIndex): void {
    const last: ProposedClaim = { index, claim, held: [] };
    const items = claim.items + (this.#demands.get(claim.source)?.items ?? 0);
    this.#proposed.push(last);
    this.#demands.set(claim.source, { items, last });
  }

  /** Call it for each entry that has been applied. */
  onApplied(index: LogIndex): void {
    while (this.#proposed.length > 0 && this.#proposed[0]!.index <= index) {
      const applied = this.#proposed.shift()!;
      const { source, items } = applied.claim;
      const demand = must(this.#demands.get(source), "a proposed claim counts for its source");
      if (demand.last === applied) this.#demands.delete(source);
      else this.#demands.set(source, { items: demand.items - items, last: demand.last });
      applied.held.forEach(this.#host.onReleased);
    }
  }
}
