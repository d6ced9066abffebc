/**
 * The store's claims (machine/claims.ts), which are transactions of two forms:
 *
 * - A claim for jobs has no condition, and only "take" steps.
 * - A claim for a scheduled run has a `term`. Its first condition is the revision of the schedule,
 *   and its other branch only reads.
 */
import { assert, must } from "../../base/assert.ts";
import { type Millis, nextRevision, noIndex } from "../../base/ids.ts";
import type { Claim, ClaimPreview, ClaimSession, MachineClaims } from "../../machine/claims.ts";
import { isSettled } from "../../machine/sessions.ts";
import { decodeAuthor, hasAuthor } from "../../operations/author-header.ts";
import type { Operation, Reply, StoreCommand, TxnOperation } from "../../operations/command.ts";
import { queueNameOf } from "../../operations/queues/names-in-keys.ts";
import { actorOfAuthor, isDenial } from "../access/actors.ts";
import { overdueTtls } from "../leases/overdue.ts";
import type { Take } from "../schedule.ts";
import type { Store } from "../store.ts";
import { realTime } from "../time/clock.ts";
import { previewTransaction } from "../transaction.ts";

type Transaction = Extract<Operation, { kind: "txn" }>;
type ClaimCommand = Extract<StoreCommand, { kind: "request" }> & {
  readonly operation: Transaction;
};
type Guard = { readonly key: string; readonly revision: number };

const unknownOutcome: ClaimPreview<Reply> = { reply: null, leavesItems: false };

/** Returns undefined if the operation is not a claim. */
export function claimOf(operation: Operation): Claim | undefined {
  if (operation.kind !== "txn") return undefined;
  const { term } = operation;
  const [first] = takesOf(operation) ?? [];
  if (first !== undefined) return { term, source: first.prefix, items: first.limit };
  const guard = term === undefined ? null : guardOf(operation);
  return guard === null ? undefined : { term, source: guard.key, items: 1 };
}

const isTake = (step: TxnOperation): step is Take => step.kind === "take";
const isQueueKey = (key: string): boolean => queueNameOf(key) !== undefined;

/** Returns the steps of a claim for jobs, or null for any other transaction. */
function takesOf({ compare, success }: Transaction): readonly Take[] | null {
  const isUnconditional = compare.kind === "and" && compare.operands.length === 0;
  return isUnconditional && success.every(isTake) ? success : null;
}

/** Returns the first condition of a claim for a scheduled run, or null for any other transaction. */
function guardOf({ compare, failure }: Transaction): Guard | null {
  const first = compare.kind === "and" ? compare.operands[0] : undefined;
  if (first?.kind !== "number" || first.field !== "revision" || first.relation !== "=") return null;
  if (typeof first.keys !== "string" || !isQueueKey(first.keys)) return null;
  if (!failure.every((step) => step.kind === "get" && isQueueKey(step.key))) return null;
  return { key: first.keys, revision: first.operand };
}

function asClaim(command: StoreCommand): ClaimCommand {
  assert(command.kind === "request" && command.operation.kind === "txn", "the command is a claim");
  return command as ClaimCommand;
}

export class StoreClaims implements MachineClaims<StoreCommand, Reply> {
  readonly #store: Store;

  constructor(store: Store) {
    this.#store = store;
  }

  sessionOf(command: StoreCommand, body: Uint8Array): ClaimSession | null {
    const { sessions, time } = this.#store;
    const request = asClaim(command);
    const session = sessions.byId.get(request.session);
    if (session === undefined || isSettled(sessions, request)) return null;
    if (!this.#mayUse(session.owner, body)) return null;
    const { sessionWindow, sessionIdleMs } = sessions.limits;
    const acknowledged = Math.max(session.acknowledged, request.acknowledged);
    if (request.sequence >= acknowledged + sessionWindow) return null;
    // A client abandons a session after half of the idle time, counted from its last request.
    return { acknowledged, needsRenewal: time - session.lastUsed >= sessionIdleMs / 4 };
  }

  /** A named key must not make the leader skip the requests of another key's session. */
  #mayUse(owner: string | undefined, body: Uint8Array): boolean {
    const author = hasAuthor(body) ? decodeAuthor(body) : null;
    if (author === null || author.isOnBehalf) return true;
    const actor = actorOfAuthor(this.#store.access, author);
    return !isDenial(actor) && actor.owner === owner;
  }

  hasSession(session: number): boolean {
    return this.#store.sessions.byId.has(session);
  }

  preview(command: StoreCommand, time: Millis, items: number): ClaimPreview<Reply> {
    const store = this.#store;
    const { clock, level, keys } = store;
    const { operation } = asClaim(command);
    const takes = takesOf(operation);
    if (takes === null && !this.#mayHaveLostRun(operation)) return unknownOutcome;
    // An expired pause or rate window is only deleted if the claim goes through the log.
    const overdue = overdueTtls(store, operation, realTime(clock, time));
    if (overdue === "many" || overdue.length > 0) return unknownOutcome;
    const success =
      takes?.map((step: Take) => ({ ...step, limit: step.limit === 0 ? 0 : items })) ??
      operation.success;
    const entry = { index: noIndex, time, clock, level, revision: nextRevision(keys.revision) };
    const { reply, isUnchanged } = previewTransaction(store, entry, { ...operation, success });
    const leavesItems =
      reply.kind === "transacted" &&
      reply.replies.some((one) => one.kind === "scheduled" && one.nextMs === 0);
    return { reply: isUnchanged ? reply : null, leavesItems };
  }

  /**
   * Returns true if the schedule has advanced, or the claim only deletes an outdated trigger. The
   * other conditions must not decide, because a stale answer would make the worker omit the run.
   */
  #mayHaveLostRun(claim: Transaction): boolean {
    const { key, revision } = must(guardOf(claim), "the claim is for a scheduled run");
    if (this.#store.keys.revisionOf(key) > revision) return true;
    return claim.success.every(({ kind }) => kind === "delete");
  }

  decline(command: StoreCommand): Reply {
    const takes = takesOf(asClaim(command).operation);
    if (takes === null) return { kind: "done" };
    // The worker decides again how many jobs it needs, and whether it needs any.
    const { revision } = this.#store.keys;
    const empty = { kind: "scheduled", revision, items: [], nextMs: 0 } as const;
    return { kind: "transacted", revision, branch: "then", replies: takes.map(() => empty) };
  }
}
