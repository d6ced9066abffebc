/**
 * Encodes and decodes the snapshot blocks (snapshot-sections.ts) for the store's clock and revision
 * times.
 */
import { idLimits } from "../../base/ids.ts";
import { array, boolean, integer, optional, struct, uint } from "../../protocol/schema.ts";
import type { StoreClock } from "./clock.ts";
import { markLimits, type RevisionTimes, tierUnitsMs } from "./revision-times.ts";

const offset = integer(-Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);

const clockSchema = struct({
  unixOffset: offset,
  realOffset: offset,
  setBackMs: offset,
  doubtMs: uint,
  isDoubtUsed: boolean,
  shiftedMs: optional(offset),
});

export const serializeClock = ({ clock }: { clock: StoreClock }): Iterator<Uint8Array> =>
  (clock.isSet ? [clockSchema.encode(clock)] : []).values();

export function deserializeClock(store: { clock: StoreClock }, block: Uint8Array): boolean {
  const clock = store.clock.isSet ? null : clockSchema.decode(block);
  if (clock !== null) store.clock = { isSet: true, ...clock };
  return clock !== null;
}

/**
 * Delta encoding for an array of numbers. Each number is stored as its difference from the previous
 * number, so most numbers take one to three bytes.
 */
const differences = array(offset, markLimits.kept + markLimits.moved).convert<readonly number[]>(
  (numbers) => numbers.map((number, at) => number - (numbers[at - 1] ?? 0)),
  (steps) => {
    let sum = 0;
    return steps.map((step) => {
      sum += step;
      return sum;
    });
  },
);

const tierSchema = struct({
  tier: integer(0, tierUnitsMs.length - 1),
  revisions: differences,
  times: differences,
}).where(
  ({ revisions, times }) =>
    revisions.length === times.length &&
    revisions.every((revision, at) => revision > (revisions[at - 1] ?? 0)) &&
    times.every((time) => time >= 0 && time <= idLimits.uint48Max),
);

type WithTimes = { readonly revisionTimes: RevisionTimes };

/**
 * Returns one snapshot block for each non-empty tier. The marks are copied immediately and encoded
 * lazily.
 */
export function serializeRevisionTimes({ revisionTimes }: WithTimes): Iterator<Uint8Array> {
  const tiers = revisionTimes
    .map(({ revisions, times }, tier) => ({ tier, revisions: [...revisions], times: [...times] }))
    .filter(({ times }) => times.length > 0);
  return tiers.values().map((tier) => tierSchema.encode(tier));
}

export function deserializeRevisionTimes({ revisionTimes }: WithTimes, block: Uint8Array): boolean {
  const decoded = tierSchema.decode(block);
  const tier = decoded === null ? undefined : revisionTimes[decoded.tier];
  if (decoded === null || tier?.times.length !== 0) return false;
  tier.revisions.push(...decoded.revisions);
  return tier.times.push(...decoded.times) > 0;
}
