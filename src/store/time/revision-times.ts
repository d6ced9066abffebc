/**
 * Records when each revision was created, so that keys do not have to store timestamps. The table
 * consists of *marks*, each of which pairs a revision with a wall-clock time. A mark's time applies
 * to all revisions from that mark up to the next mark. To bound the table's size, older marks are
 * merged and their times are rounded down to a coarser unit.
 */

import { type Millis, nextRevision, type Revision } from "../../base/ids.ts";
import type { Reply } from "../../operations/command.ts";
import { withChangedAt } from "../../operations/key-timestamps.ts";
import { type StoreClock, timeOfDay } from "./clock.ts";

/** The time resolution of each tier: millisecond, second, minute, hour and day. */
export const tierUnitsMs: readonly number[] = [1, 1000, 60_000, 3_600_000, 86_400_000];

/**
 * Limits on the number of marks, or (revision, time) pairs, in each tier. A tier always keeps the
 * `kept` most recent marks. Older marks go to the next tier, `moved` marks at a time, so that they
 * do not have to be moved often.
 */
export const markLimits = { kept: 8192, moved: 1024 } as const;

/**
 * The marks of one tier, as parallel arrays. Revisions are ascending, but times may not be, because
 * the wall clock can be set back.
 */
export type Tier = { readonly revisions: number[]; readonly times: number[] };

/**
 * The table that maps revisions to wall-clock times. It is a list of tiers, starting with the
 * newest and most precise one.
 */
export type RevisionTimes = readonly Tier[];

export const createRevisionTimes = (): RevisionTimes =>
  tierUnitsMs.map(() => ({ revisions: [], times: [] }));

type TimedStore = {
  readonly time: Millis;
  readonly clock: StoreClock;
  readonly keys: { readonly revision: Revision };
  readonly revisionTimes: RevisionTimes;
};

/** Records the current wall-clock time for the next revision. Called before each command. */
export function markTime({ time, clock, keys, revisionTimes }: TimedStore): void {
  if (!clock.isSet) return;
  const unixMs = timeOfDay(clock, time);
  const { revisions, times } = revisionTimes[0]!;
  const last = times.length - 1;
  if (last >= 0 && times[last] === unixMs) return;
  const revision = nextRevision(keys.revision);
  if (last >= 0 && revisions[last] === revision) times[last] = unixMs;
  else addMark(revisionTimes, 0, { revision, unixMs });
}

function addMark(
  tiers: RevisionTimes,
  at: number,
  { revision, unixMs }: { readonly revision: number; readonly unixMs: number },
): void {
  const tier = tiers[at];
  if (tier === undefined) return;
  const rounded = unixMs - (unixMs % tierUnitsMs[at]!);
  if (tier.times.at(-1) === rounded) return;
  tier.revisions.push(revision);
  if (tier.times.push(rounded) < markLimits.kept + markLimits.moved) return;
  const times = tier.times.splice(0, markLimits.moved);
  for (const [position, moved] of tier.revisions.splice(0, markLimits.moved).entries())
    addMark(tiers, at + 1, { revision: moved, unixMs: times[position]! });
}

/**
 * Returns the time at which a revision was created, in milliseconds since the Unix epoch. Returns
 * undefined for revisions from before the store had a wall-clock time.
 */
export function timeOfRevision(
  { revisionTimes }: Pick<TimedStore, "revisionTimes">,
  revision: number,
): number | undefined {
  for (const { revisions, times } of revisionTimes) {
    if (revisions.length === 0 || revisions[0]! > revision) continue;
    let low = 0;
    let high = revisions.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (revisions[middle]! <= revision) low = middle;
      else high = middle - 1;
    }
    return times[low];
  }
  return undefined;
}

export const withTimeOfChange = <Item extends { readonly revision: number }>(
  store: Pick<TimedStore, "revisionTimes">,
  item: Item,
): Item => withChangedAt(item, timeOfRevision(store, item.revision));

/**
 * Adds `changedAt` to a "found" reply. For a typical key, building an object literal is several
 * times faster than copying the reply and adding a field.
 */
function foundWithTime(
  store: Pick<TimedStore, "revisionTimes">,
  found: Extract<Reply, { kind: "found" }>,
): Reply {
  const { kind, revision, created, version, lease, value, leaseTag, expiresAt } = found;
  const changedAt = timeOfRevision(store, revision);
  if (changedAt === undefined || leaseTag !== undefined || expiresAt !== undefined)
    return withChangedAt(found, changedAt);
  return { kind, revision, created, version, lease, value, changedAt };
}

/** Adds `changedAt` timestamps to the keys in a read's reply. */
export function withTimesOfChanges(store: Pick<TimedStore, "revisionTimes">, reply: Reply): Reply {
  if (reply.kind === "found") return foundWithTime(store, reply);
  if (reply.kind !== "listed" && reply.kind !== "history") return reply;
  return { ...reply, items: reply.items.map((item) => withTimeOfChange(store, item)) };
}
