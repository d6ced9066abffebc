/**
 * Keeps a write that has timed out from taking effect after a later one. A no-op takes over the
 * write's request ID and its place in the order. If the write has arrived, the no-op returns its
 * reply. Otherwise, the no-op uses up the ID, which cancels the write.
 */
import { addMs } from "../../base/ids.ts";
import { abandonLink, closeLink, type Link } from "../link.ts";
import type { Request, RequestId } from "../request.ts";
import { clientTiming } from "../timing.ts";
import type { Settlement } from "./call.ts";
import type { FlightHost } from "./flight.ts";

/** Sends the no-op, which keeps trying for as long as the session is certain to last. */
export function settleTimedOut(
  host: FlightHost,
  { consistency, pin, lane }: Request,
  { link, retryOf }: { readonly link: Link; readonly retryOf: RequestId },
): Settlement {
  const deadline = addMs(host.now, clientTiming.sessionIdleMsMax);
  const operation = { kind: "noop" } as const;
  const settlement: Settlement = {};
  host.submit({ operation, consistency, retryOf, pin, lane, link, deadline }, (result) => {
    closeLink(link);
    settlement.onResult?.(result);
  });
  abandonLink(link);
  return settlement;
}
