/**
 * Keeps a write that has timed out from taking effect after a later one. A no-op takes over the
 * write's request ID and its place in the order. If the write has arrived, the no-op returns its
 * reply. Otherwise, the no-op uses up the ID, which cancels the write.
 */
import { addMs } from "../../base/ids.ts";
import { type Call, createCall, type Link, type Settlement } from "../call.ts";
import { abandonLink, closeLink } from "../link.ts";
import type { RequestId } from "../request.ts";
import { clientTiming } from "../timing.ts";
import type { FlightHost } from "./flight.ts";

/** Sends the no-op, which keeps trying for as long as the session is certain to last. */
export function settleTimedOut(
  host: FlightHost,
  { pin, writeLane }: Call,
  { link, retryOf }: { readonly link: Link; readonly retryOf: RequestId },
): Settlement {
  const deadline = addMs(host.now, clientTiming.sessionIdleMsMax);
  const noop = createCall({ kind: "noop" }, deadline, { retryOf, pin });
  noop.writeLane = writeLane;
  noop.link = link;
  const settlement: Settlement = {};
  host.send(noop, (result) => {
    closeLink(link);
    settlement.onResult?.(result);
  });
  abandonLink(link);
  return settlement;
}
