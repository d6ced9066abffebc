/** Decides which renewals may overtake their client's queued writes (`Proposal.overtakes`). */
import type { LeaseId, Operation } from "../operations/command.ts";
import type { Store } from "../store.ts";

/** Leaves time for a few retries, which clients send at least once a second. */
const urgentMs = 5000;

/**
 * If the reply cache overflows, the store treats all requests up to a session's newest reply as
 * acknowledged (machine/sessions.ts), so the writes that a renewal has overtaken would fail. While
 * the cache is more than half full, a renewal therefore overtakes only to save its lease.
 */
export function isUrgentRenewal({ sessions, leases, time }: Store, operation: Operation): boolean {
  if (operation.kind !== "lease-keep-alive" && operation.kind !== "leases-keep-alive") return false;
  if (sessions.replyBytes <= sessions.limits.replyBytesMax / 2) return true;
  const expiresSoon = (id: LeaseId): boolean =>
    (leases.byId.get(id)?.deadline ?? time) - time <= urgentMs;
  return "lease" in operation ? expiresSoon(operation.lease) : operation.leases.some(expiresSoon);
}
