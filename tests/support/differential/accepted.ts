/**
 * Lists the intentional differences in behavior from earlier releases. Each entry explains why the
 * old result was wrong.
 */
import type { ReleaseName } from "../../../scripts/shared/releases.ts";

export type Accepted = {
  /** The releases that produce the old result. */
  readonly releases: readonly ReleaseName[];
  /** Matches the description of the difference, as printed by `formatDifference`. */
  readonly pattern: RegExp;
  readonly reason: string;
};

const upTo030 = ["f6f3598a", "10694993", "8616dc7d"] as const;

export const accepted: readonly Accepted[] = [
  {
    releases: upTo030,
    pattern: /^option \w+\(a (Date|Map|Promise)\): .* became \{"error":"invalid-argument"/,
    reason:
      "A Date, a Map or a Promise in the place of the options was ignored, so a delay or a TTL was lost.",
  },
  {
    releases: upTo030,
    pattern: /^option work\(\{ backoffMs: (\(\) => )?-1 \}\).*"completed" became "failed"/,
    reason:
      "A constant backoff of -1 means no retry, as in BullMQ, but the job was retried at once.",
  },
  {
    releases: upTo030,
    pattern:
      /^cron .* in Europe\/Berlin after .*: "2030-(03-31|10-27)T0[0-2]:|^cron .* in Europe\/Berlin after .* became "2030-03-31T01:00/,
    reason:
      "When the clocks changed, a schedule for some hours lost a run in spring, and ran twice in autumn.",
  },
  {
    releases: ["33629a68"],
    pattern: /^cron "\S+ \S+ ((\*|1|1-31)\/1|1-31) |^cron "(\S+ ){4}((\*|[01]-7|[01])\/1|[01]-7)"/,
    reason:
      "A day field with all days counted as `*`. In cron(8) and BullMQ 6, either field matches.",
  },
  {
    releases: ["33629a68"],
    pattern: /^option work\(\{ backoffMs: a countdown from -1 \}\).*"failed" became "completed"/,
    reason: "A retry time that had passed by exactly one millisecond failed the job.",
  },
  {
    releases: ["33629a68"],
    pattern: /^type tests\/types\/checked.ts:\d+ .*nothing in one branch.*TS2578/,
    reason:
      "A handler that returns its result only in some cases did not compile, although it works.",
  },
  {
    releases: ["ea85b51c"],
    pattern: /^method Queue#cancel of rusty-boat, as a (wrapper|\w+ of its)/,
    reason:
      "`Parameters` and `ReturnType` of `cancel` described the selector form. They can describe only one form, and follow 0.4.0.",
  },
];
