/**
 * Defines the features that a generated program can use, detects them in executed steps, and counts
 * how often each pair is exercised together.
 */

/**
 * A pattern for each feature. It is matched against the JSON of the setup and the executed steps.
 */
const patterns = {
  put: /"put"/,
  TTL: /"expiry"|"ttlMs"/,
  moment: /"isMoment"/,
  conditions: /"only"/,
  "large values": /"bytes"|"resultBytes"/,
  increment: /"increment"/,
  delete: /"delete"/,
  ranges: /"count"|"deleteRange"|"list"/,
  mirror: /"readMirror"/,
  txn: /"txn"/,
  transact: /"transact"/,
  conflicts: /"race"|"meanwhile"/,
  rateLimit: /"rateLimit"/,
  refund: /"refund"|"resetRate"/,
  "many jobs": /"times"/,
  "reused ids": /"added":false|"same id"/,
  delay: /"delay"/,
  priority: /"priority"/,
  failures: /"throws":[\d"]/,
  "kept jobs": /"keep(Id|Failed)Ms"/,
  "writes of jobs": /"writes"/,
  successors: /"next"/,
  "quick handlers": /"isQuick"/,
  cancel: /"cancel"/,
  reschedule: /"reschedule"/,
  retry: /"retry"|"discard"/,
  pause: /"pause"/,
  "looks at jobs": /"getJob"|"listJobs"|"counts"|"summary"/,
  result: /"kind":"result"/,
  schedule: /"repeat"/,
  cron: /"isCron"/,
  overlap: /"overlap"/,
  "limit of work": /"limit":\{/,
  groups: /"group"/,
  running: /"running":/,
  runningPerGroup: /"runningPerGroup"/,
  "rate of a queue": /"rate":/,
  quota: /"quotaBytes"/,
  stop: /"stop"/,
  "killed worker": /"killWorker"/,
  "paused worker": /"pauseWorker"/,
  skip: /"kind":"skip"/,
  failover: /"failover"/,
  downtime: /"downtime"/,
  "late reply": /"lateReply"/,
  "reply after restart": /"replyAfterRestart"/,
  "wrong clocks": /"wrongClocks"/,
  "one wrong clock": /"oneWrongClock"/,
  restore: /"restore"/,
  "full store": /"fillStore"/,
  "many rate names": /"manyRateNames"/,
  selectors: /"selected"|"countGroup"|"groups"/,
  "paused group": /"pauseGroup"/,
  waitingPerGroup: /"waitingPerGroup"/,
  "removed queue": /"removeQueue"/,
  bytesPerGroup: /"bytesPerGroup"/,
  snooze: /"snoozeMs"/,
  "timed pause": /"forMs"/,
  keepCompletedCount: /"keepCompletedCount"/,
  "released worker": /"isReleased"/,
} as const;

export type Feature = keyof typeof patterns;

export const features = Object.keys(patterns) as Feature[];

/** The features of programs that only use the library in this checkout. */
export const ownFeatures = features.filter((feature) => feature !== "released worker");

/**
 * Returns the features that a run used. `parts` contains the setup and the executed steps with
 * their replies.
 */
export function featuresIn(parts: readonly unknown[]): Feature[] {
  const text = JSON.stringify(parts);
  return features.filter((feature) => patterns[feature].test(text));
}

/** Counts, for each pair of features, the programs that exercised both. */
export class Pairs {
  readonly counts = new Map<string, number>();

  constructor(known: readonly Feature[]) {
    for (const pair of pairsOf(known)) this.counts.set(pair, 0);
  }

  add(met: readonly Feature[]): void {
    for (const pair of pairsOf(met)) this.counts.set(pair, (this.counts.get(pair) ?? 0) + 1);
  }

  lacksPairOf(some: readonly Feature[]): boolean {
    return pairsOf(some).some((pair) => this.counts.get(pair) === 0);
  }

  get neverMet(): string[] {
    return [...this.counts.keys()].filter((pair) => this.counts.get(pair) === 0);
  }

  /** Formats the counts, one pair per line, rarest first. */
  format(linesMax: number): string {
    const sorted = [...this.counts].sort(([, a], [, b]) => a - b).slice(0, linesMax);
    return sorted.map(([pair, count]) => `${`${count}`.padStart(6)}  ${pair}\n`).join("");
  }
}

const pairsOf = (some: readonly Feature[]): string[] =>
  some.flatMap((one, at) => some.slice(at + 1).map((other) => `${one} + ${other}`));
