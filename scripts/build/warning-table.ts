/**
 * Generates the table of the library's warnings. The compiler rejects a warning whose code has no
 * description here.
 */
import type { WarningCode } from "../../src/library/recipes/warnings.ts";
import { table } from "./reference-pages.ts";

const meanings: Readonly<Record<WarningCode, string>> = {
  "ambiguous-time-zone": "A schedule's `timeZone` is an ambiguous abbreviation.",
  "buffer-in-job": "A job's data contains a `Buffer`, which becomes a plain object.",
  "cache-failing": "`getOrLoad` cannot read from its cache, or cannot write to it.",
  "coalesce-names": "A coalescing job received the data of a call with a different `name`.",
  "cron-days": "A cron expression matches every day through one of its two day fields.",
  "cron-fields": "A cron expression has fewer than five fields.",
  "cron-step": "A cron step exceeds its field's range.",
  "dispose-options": "`dispose` ignored invalid options.",
  "ignored-argument":
    "A call ignored a value, such as a signal, that was passed instead of its options.",
  "job-failed": "A job has failed permanently.",
  "job-name": "`add` seems to have been called with BullMQ's `(name, data)`.",
  "job-not-added": "`tx.add` skipped a duplicate ID.",
  "limits-removed": "`setLimits` removed a limit that the call omitted.",
  "literal-prefix": "An access key's prefix looks like a pattern or a list.",
  "lock-not-released": "`dispose` left a lock to expire after its TTL.",
  "lock-unanswered": "A request for a lock got no response.",
  "messages-missed": "A subscription without `onMissed` may have missed messages.",
  "mirror-failing": "A mirror keeps failing, and may be out of date.",
  "move-without-limits": "The destination of `moveQueue` lacks BullMQ's limits.",
  "nested-lock": "A lock's callback is waiting for the same lock.",
  "no-secret": "A named key was created in a store without a secret.",
  "other-store": "The client's addresses lead to more than one store.",
  "queue-options": "`queue` ignored options other than `defaults`.",
  "rate-windows": "A rate limit has several windows below feature level 3.",
  "result-failing": "Job results arrive late, because their watches keep falling behind.",
  "schedule-overlap": "A schedule added a job before its previous job had finished.",
  "session-store": "A session store call without a callback failed.",
  "socket-io-error": "The Socket.IO adapter could not send or handle a message.",
  "store-replaced": "The client has switched to a new store.",
  "subscription-error": "A subscription without `onError` had an error.",
  "transact-conflicts": "A `transact` call keeps conflicting.",
  "watch-unserved": "A watch cannot find a node that serves it.",
  "wide-prefix": "An access key's prefix probably covers more than intended.",
  "worker-error": "A worker is continuing after an error.",
};

export const warningTable: string = table(
  ["Code", "Meaning"],
  Object.entries(meanings).map(([code, meaning]) => [`\`${code}\``, meaning]),
);
