/**
 * Sends lease renewals. The renewals that are waiting at the same time share one request and one
 * log entry.
 */
import { type Millis, millis } from "../../base/ids.ts";
import { type LeaseId, type Operation, storeLimits } from "../../operations/command.ts";
import { denialIn, type Request, type RequestResult } from "../request.ts";

/**
 * The result of a renewal. On success, the value is the lease's TTL in milliseconds.
 * "unknown-lease" means that the lease has expired or was revoked. If the request itself failed,
 * `failure` holds the request's result.
 */
export type RenewalResult = number | "unknown-lease" | { readonly failure: RequestResult };

type Renewal = {
  readonly lease: LeaseId;
  readonly deadline: Millis;
  readonly onResult: (result: RenewalResult) => void;
};

export type RenewalHost = {
  /** See `Client.onStoreReplaced`. */
  readonly onStoreReplaced?: (listener: () => void) => () => void;
  readonly submit: (request: Request, onResult: (result: RequestResult) => void) => void;
};

export class LeaseRenewals {
  readonly #host: RenewalHost;
  /**
   * Maximum number of renewal requests in flight. At this limit, new renewals wait until a response
   * arrives and are then sent as one batch. For the nodes, a batch is far cheaper than a separate
   * request for each lease.
   */
  readonly #inFlightMax: number;
  readonly #waiting: Renewal[] = [];
  #inFlight = 0;

  constructor(host: RenewalHost, inFlightMax = Number.POSITIVE_INFINITY) {
    this.#host = host;
    this.#inFlightMax = inFlightMax;
  }

  /** Queues a renewal. Call `flush` afterward to send it. */
  add(renewal: Renewal): void {
    this.#waiting.push(renewal);
  }

  flush(inFlightMax = this.#inFlightMax): void {
    while (this.#waiting.length > 0 && this.#inFlight < inFlightMax)
      this.#send(this.#waiting.splice(0, storeLimits.renewedLeasesMax));
  }

  #send(batch: readonly Renewal[]): void {
    const leases = [...new Set(batch.map(({ lease }) => lease))];
    const isShared = leases.length > 1;
    const operation: Operation = isShared
      ? { kind: "leases-keep-alive", leases }
      : { kind: "lease-keep-alive", lease: leases[0]! };
    // Use the latest deadline in the batch. If the earliest deadline were used, one lease with a
    // very short TTL would make all the renewals time out on a slow cluster.
    const deadline = millis(Math.max(...batch.map((renewal) => renewal.deadline)));
    this.#inFlight += 1;
    this.#host.submit(
      { operation, consistency: "linearizable", retryOf: null, deadline },
      (result) => {
        this.#inFlight -= 1;
        // A single lease that the caller may not renew causes the whole request to be denied. Split
        // the batch to isolate that lease.
        if (isShared && denialIn(result)?.kind === "lease") this.#sendHalves(batch);
        else {
          const results = resultsOf(leases, result);
          for (const { lease, onResult } of batch) onResult(results.get(lease) ?? "unknown-lease");
        }
        this.flush();
      },
    );
  }

  #sendHalves(batch: readonly Renewal[]): void {
    this.#send(batch.slice(0, batch.length >> 1));
    this.#send(batch.slice(batch.length >> 1));
  }
}

/** Maps each lease to its renewal result. Leases that the cluster does not know are omitted. */
function resultsOf(
  leases: readonly LeaseId[],
  result: RequestResult,
): ReadonlyMap<LeaseId, RenewalResult> {
  const reply = result.kind === "committed" ? result.reply : null;
  if (reply?.kind === "lease-unknown") return new Map();
  if (reply?.kind === "lease-renewed") return new Map([[leases[0]!, reply.ttlMs]]);
  if (reply?.kind !== "leases-renewed")
    return new Map(leases.map((lease) => [lease, { failure: result }]));
  const unknown = new Set(reply.unknown);
  const renewed = leases.filter((lease) => !unknown.has(lease));
  return new Map(renewed.map((lease, at) => [lease, reply.ttlsMs[at]!]));
}
