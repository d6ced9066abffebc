/**
 * Generates the table of the library's warnings. The compiler rejects a warning whose code has no
 * description here.
 */
import type { WarningCode } from "../../src/library/warnings.ts";
import { table } from "./reference-pages.ts";

const meanings: Readonly<Record<WarningCode, string>> = {
  "cache-failing":
    "`getOrLoad` or the Next.js handler cannot read from its cache or write to it, or a value is too large for a cache.",
  "job-failed": "A job has failed permanently.",
  "job-not-added": "`tx.add` skipped a duplicate ID.",
  "lock-not-released": "`dispose` left a lock to expire after its TTL.",
  "messages-missed": "A subscription without `onMissed` may have missed messages.",
  "mirror-failing": "A mirror keeps failing, and may be out of date.",
  "nested-lock": "A lock's callback is waiting for the same lock.",
  "other-store": "The client's addresses lead to more than one store.",
  "result-failing": "Job results arrive late, because their watches keep falling behind.",
  "session-store": "A session store call without a callback failed.",
  "socket-io-error": "The Socket.IO adapter could not send or handle a message.",
  "store-replaced": "The client has switched to a new store.",
  "subscription-error": "A subscription without `onError` had an error.",
  "transact-conflicts": "A `transact` call keeps conflicting.",
  "watch-unserved": "A watch cannot find a node that serves it.",
  "worker-error": "A worker is continuing after an error.",
  "write-unfinished": "`dispose` gave up on a call such as `transact`, which has not failed yet.",
};

export const warningTable: string = table(
  ["Code", "Meaning"],
  Object.entries(meanings).map(([code, meaning]) => [`\`${code}\``, meaning]),
);
