/**
 * Pauses and resumes queues and groups. A pause is a key that the "take" step checks. A pause with
 * an end time is the same key with a TTL, so it ends without any client, and survives restarts and
 * restores.
 */

import { storeLimits } from "../../operations/limits.ts";
import { formatGroup } from "../../operations/queues/names-in-keys.ts";
import { checkDelay, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn } from "../calls.ts";
import type { Entry } from "../entry.ts";
import { racesLostError } from "../errors.ts";
import type { KeyCalls } from "../key-calls.ts";
import { signalStep } from "./job-changes.ts";
import { checkSelectedGroup, type GroupSelector } from "./job-selector.ts";
import { attemptLimit, type QueueCalls, type QueueKeys } from "./jobs.ts";

/** Options for `pause`. */
export type PauseOptions = GroupSelector &
  CallOptions & {
    /**
     * Ends the pause after this many milliseconds. An existing pause that lasts longer, or that has
     * no end, is left as it is. Default: the pause lasts until `resume` is called.
     */
    readonly forMs?: number;
  };

/** @internal `pausedUntil` is absent if there is no pause, or if the pause has no end. */
export type PauseState = { readonly isPaused: boolean; readonly pausedUntil?: number };

/** @internal Describes the pause that is stored in `entry`. */
export const pauseStateOf = (entry: Entry | null): PauseState =>
  entry?.expiresAt === undefined
    ? { isPaused: entry !== null }
    : { isPaused: true, pausedUntil: entry.expiresAt };

const pauseKeyOf = (keys: QueueKeys, group: string | undefined): string =>
  group === undefined ? keys.paused : keys.pausedGroup + formatGroup(group);

/** @internal Reads the pause of a group, or of the whole queue if `group` is undefined. */
export const readPause = async (
  root: KeyCalls,
  keys: QueueKeys,
  group: string | undefined,
  options: CallOptions,
): Promise<PauseState> => pauseStateOf(await root.get(pauseKeyOf(keys, group), options));

/** @internal */
export async function pause(
  calls: QueueCalls,
  keys: QueueKeys,
  options: PauseOptions,
): Promise<void> {
  const call = "pause";
  checkOptions(options, ["group", "forMs", ...callOptions], call);
  const group = checkSelectedGroup(options, call);
  const limits = limitsIn(options);
  if (options.forMs !== undefined) {
    const forMs = checkDelay(options.forMs, { call, name: "forMs" });
    const ttlMs = Math.max(forMs, storeLimits.leaseMsMin);
    return await extendPause(calls, keys, { group, ttlMs }, limits);
  }
  const steps = [{ put: pauseKeyOf(keys, group), value: "" }, signalStep(keys, { isPaused: true })];
  await calls.root.txn({ do: steps }, limits);
}

/** Makes a pause last for at least `ttlMs` from now. */
async function extendPause(
  calls: QueueCalls,
  keys: QueueKeys,
  { group, ttlMs }: { readonly group: string | undefined; readonly ttlMs: number },
  limits: CallOptions,
): Promise<void> {
  const { root } = calls;
  const key = pauseKeyOf(keys, group);
  const steps = [{ put: key, value: "", ttlMs }, signalStep(keys, { isPaused: true })];
  const mayRepeat = attemptLimit(calls, limits);
  let [entry, { unixMs }] = await Promise.all([root.get(key, limits), root.readTime(limits)]);
  // The end is fixed now. If many handlers ask for the same pause at once, the first write then
  // satisfies all of them.
  const endsAt = unixMs + ttlMs;
  for (let attempts = 0; entry === null || (entry.expiresAt ?? endsAt) < endsAt;) {
    const isUnchanged = { key, revision: entry?.revision ?? 0 };
    if ((await root.txn({ if: [isUnchanged], do: steps }, limits)).succeeded) return;
    const earlierEnd = entry?.expiresAt ?? 0;
    entry = await root.get(key, limits);
    // Losing to a call that has extended the pause is progress, so it does not count as an attempt.
    if ((entry?.expiresAt ?? 0) <= earlierEnd) attempts += 1;
    if (mayRepeat(attempts)) continue;
    const cause = "other calls keep changing the pause";
    throw racesLostError("pause", attempts, { cause, advice: "call again" });
  }
}

/** @internal */
export async function resume(
  { root }: QueueCalls,
  keys: QueueKeys,
  options: GroupSelector & CallOptions,
): Promise<void> {
  checkOptions(options, ["group", ...callOptions], "resume");
  const group = checkSelectedGroup(options, "resume");
  // Workers watch the queue's pause key, but not the pause keys of its groups. Resuming a group
  // therefore has to wake the workers explicitly.
  const wake = group === undefined ? [] : [{ put: keys.wake, value: "" }];
  const steps = [{ delete: pauseKeyOf(keys, group) }, ...wake];
  await root.txn({ do: steps }, limitsIn(options));
}
