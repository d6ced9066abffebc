/**
 * When each revision was made, so that no key has to carry a time. A *mark* says that the revisions from one on, up to the next mark,
 * were made at one time of day. The table has a bounded size: older marks are merged, and their times rounded down to a larger unit.
 */

import { type Millis, nextRevision, type Revision } from "../../base/ids.ts";
import type { Reply } from "../operations/command.ts";
import { withChangedAt } from "../operations/times.ts";
import { type StoreClock, timeOfDay } from "./clock.ts";

/** The unit of each tier: millisecond, second, minute, hour, day. */
export const tierUnitsMs: readonly number[] = [1, 1000, 60_000, 3_600_000, 86_400_000];

/** A tier keeps at least `kept` marks. It passes `moved` on at once, so that the work is rare. */
export const markLimits = { kept: 8192, moved: 1024 } as const;

/** Revisions ascend. Times need not, because the time of day can be set back. */
export type Tier = { readonly revisions: number[]; readonly times: number[] };

/** The newest tier is the first. */
export type RevisionTimes = readonly Tier[];

export const createRevisionTimes = (): RevisionTimes =>
  tierUnitsMs.map(() => ({ revisions: [], times: [] }));

type TimedStore = {
  readonly time: Millis;
  readonly clock: StoreClock;
  readonly keys: { readonly revision: Revision };
  readonly revisionTimes: RevisionTimes;
};

/** Called before each command. */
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

/** Unix milliseconds. undefined for a revision from before the store knew the time of day. */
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

/** For the usual key, a literal is several times as fast as a copy with one more field. */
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

/** For the reply to a read. */
export function withTimesOfChanges(store: Pick<TimedStore, "revisionTimes">, reply: Reply): Reply {
  if (reply.kind === "found") return foundWithTime(store, reply);
  if (reply.kind !== "listed" && reply.kind !== "history") return reply;
  return { ...reply, items: reply.items.map((item) => withTimeOfChange(store, item)) };
}
