/** The options for addresses and the secret. A guest that gives none of them gets those of the holder. */
import type { OpenOptions } from "../options.ts";

const names = [
  ...(["peers", "join", "learner", "replaces", "listen", "advertise"] as const),
  ...(["secretFile", "insecure", "clusterId"] as const),
];

export type NetworkSettings = Pick<OpenOptions, (typeof names)[number]>;

/** Returns those that are given. */
export const networkSettings = (settings: NetworkSettings): NetworkSettings =>
  Object.fromEntries(
    names.flatMap((name) => (settings[name] === undefined ? [] : [[name, settings[name]]])),
  );
