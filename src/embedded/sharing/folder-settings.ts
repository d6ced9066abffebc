/**
 * The options that configure a folder's node and therefore affect every process that opens the
 * folder. Any of those processes can set such an option. The option applies no matter which process
 * runs the node.
 */
import type { OpenOptions, Settings } from "../options.ts";

const networkNames = [
  ...(["peers", "join", "learner", "replaces", "listen", "advertise"] as const),
  ...(["secretFile", "insecure", "clusterId"] as const),
];

const tuningNames = ["memoryBytes", "heartbeatMs", "electionMs"] as const;

/**
 * The address and secret options, which are always applied as a group. `bootstrap` goes with them,
 * because a member may be unable to start without it, but it does not count as one of them.
 */
export type NetworkSettings = Pick<OpenOptions, (typeof networkNames)[number] | "bootstrap">;

export type Tuning = Pick<OpenOptions, (typeof tuningNames)[number]>;

const given = (settings: Partial<Settings>, names: readonly (keyof Settings)[]): object =>
  Object.fromEntries(
    names.flatMap((name) => (settings[name] === undefined ? [] : [[name, settings[name]]])),
  );

export const networkSettings = (settings: NetworkSettings): NetworkSettings =>
  hasNetworkSettings(settings) ? given(settings, [...networkNames, "bootstrap"]) : {};

export const hasNetworkSettings = (settings: NetworkSettings): boolean =>
  Object.keys(given(settings, networkNames)).length > 0;

export const tuningOf = (settings: Tuning): Tuning => given(settings, tuningNames);

/** Picks the heartbeat and election options, which are only valid as a pair. */
const timingOf = (settings: Tuning): Tuning => given(settings, ["heartbeatMs", "electionMs"]);

/**
 * Merges two sets of tuning options. It picks the larger memory limit and the slower heartbeat and
 * election timing, so the order of the arguments does not matter.
 */
export function mergeTuning(one: Tuning, other: Tuning): Tuning {
  const difference = (name: keyof Tuning): number => (one[name] ?? 0) - (other[name] ?? 0);
  const slower = (difference("electionMs") || difference("heartbeatMs")) > 0 ? one : other;
  const larger = difference("memoryBytes") > 0 ? one : other;
  return { ...timingOf(slower), ...given(larger, ["memoryBytes"]) };
}

/**
 * Fills in the options that are unset in `own` from `last`, the options of the process that
 * previously ran the node.
 */
export function inheritTuning(own: Tuning, { last }: { readonly last: Tuning }): Tuning {
  const hasTiming = Object.keys(timingOf(own)).length > 0;
  return { ...given(last, hasTiming ? ["memoryBytes"] : tuningNames), ...own };
}
