/** Models the pauses of a queue and its groups, as specified in docs/reference/jobs.md. */
import { type Any, between } from "./replies.ts";
import { after, type Clock, type Deadline, hasPassed, timeOfDayAt } from "./time.ts";

/** The name under which the pause of the whole queue is stored. No group has this name. */
export const wholeQueue = "";

/** The end of each pause, by group. The end is null if the pause lasts until it is resumed. */
export type Pauses = Map<string, Deadline | null>;

/** Starts a pause. A pause with an end never shortens an existing pause. */
export function pause(pauses: Pauses, clock: Clock, name: string, forMs: number | undefined): void {
  const earlier = pauses.get(name);
  if (forMs === undefined || earlier === null) return void pauses.set(name, null);
  const { from, to } = after(clock, forMs);
  pauses.set(name, {
    from: Math.max(from, earlier?.from ?? from),
    to: Math.max(to, earlier?.to ?? to),
  });
}

export function expirePauses(pauses: Pauses, clock: Clock): void {
  for (const [name, end] of pauses) if (hasPassed(clock, end)) pauses.delete(name);
}

/** Returns whether the pause is definitely in effect at the real time `at`. */
export function isSurelyPaused(pauses: Pauses, name: string | undefined, at: number): boolean {
  const end = name === undefined ? undefined : pauses.get(name);
  return end === null || (end !== undefined && at < end.from);
}

/** Returns the fields with which `summary` and `groups` describe a pause. */
export function describePause(
  pauses: Pauses,
  clock: Clock,
  name: string,
): { isPaused: boolean; pausedUntil: Any | undefined } {
  const end = pauses.get(name) ?? undefined;
  const pausedUntil = end && between(timeOfDayAt(clock, end.from), timeOfDayAt(clock, end.to));
  return { isPaused: pauses.has(name), pausedUntil };
}
