/** The command and the read that concern the time of day (feature level 3). store/time/clock.ts has its scales. */

/** Real time is never below this (November 2004), and cluster time never reaches it. So a number tells its scale. */
export const realTimeMin = 2 ** 40;

/** Proposed by the leader, never by a client: the time of day at this entry. It can be later by `doubtMs`. */
export type TimeCommand = {
  readonly kind: "time";
  readonly unixMs: number;
  readonly doubtMs: number;
};

export type TimeOperation = { readonly kind: "time" };

/** `realTime`: the same moment on the scale of deadlines. */
export type TimeReply = {
  readonly kind: "time";
  readonly unixMs: number;
  readonly realTime: number;
};
