/**
 * The options that belong to the node of a folder, and so to all its openers. An option that one
 * opener gives applies to the node, whichever opener runs it.
 */
import type { OpenOptions, Settings } from "../options.ts";

const networkNames = [
  ...(["peers", "join", "learner", "replaces", "listen", "advertise"] as const),
  ...(["secretFile", "insecure", "clusterId"] as const),
];

const tuningNames = ["memoryBytes", "heartbeatMs", "electionMs"] as const;

/** The options for addresses and the secret. They apply together. */
export type NetworkSettings = Pick<OpenOptions, (typeof networkNames)[number]>;

export type Tuning = Pick<OpenOptions, (typeof tuningNames)[number]>;

const given = (settings: Partial<Settings>, names: readonly (keyof Settings)[]): object =>
  Object.fromEntries(
    names.flatMap((name) => (settings[name] === undefined ? [] : [[name, settings[name]]])),
  );

export const networkSettings = (settings: NetworkSettings): NetworkSettings =>
  given(settings, networkNames);

export const hasNetworkSettings = (settings: NetworkSettings): boolean =>
  Object.keys(networkSettings(settings)).length > 0;

export const tuningOf = (settings: Tuning): Tuning => given(settings, tuningNames);

/** The two are valid only as a pair. */
const timingOf = (settings: Tuning): Tuning => given(settings, ["heartbeatMs", "electionMs"]);

/** The larger memory and the slower timing, so that the order of the arguments does not matter. */
export function mergeTuning(one: Tuning, other: Tuning): Tuning {
  const difference = (name: keyof Tuning): number => (one[name] ?? 0) - (other[name] ?? 0);
  const slower = (difference("electionMs") || difference("heartbeatMs")) > 0 ? one : other;
  const larger = difference("memoryBytes") > 0 ? one : other;
  return { ...timingOf(slower), ...given(larger, ["memoryBytes"]) };
}

/** An option that no current opener gives keeps its value from the last serving process. */
export function inheritTuning(own: Tuning, { last }: { readonly last: Tuning }): Tuning {
  const hasTiming = Object.keys(timingOf(own)).length > 0;
  return { ...given(last, hasTiming ? ["memoryBytes"] : tuningNames), ...own };
}
