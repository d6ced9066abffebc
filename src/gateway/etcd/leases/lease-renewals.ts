/**
 * Renews leases for all keep-alive streams of a caller. The renewals of one turn of the event loop share a request and a log entry, and so do
 * those that arrive while several requests are in flight. Below feature level 2, each lease needs a separate request.
 */
import { levelRetryMs } from "../../../client/locks/lease-scheduler.ts";
import {
  type LeaseId,
  type Operation,
  type Reply,
  storeLimits,
} from "../../../store/operations/command.ts";
import { DeniedError, LevelTooLowError } from "../errors.ts";

const requestsInFlightMax = 8;

type Host = {
  readonly now: () => number;
  readonly request: (operation: Operation) => Promise<Reply>;
};

export class LeaseRenewals {
  readonly #host: Host;
  /** The renewals that were not sent yet. */
  readonly #waiting = new Map<LeaseId, PromiseWithResolvers<number>>();
  #inFlight = 0;
  #sharesFrom = 0;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Resolves with the TTL in milliseconds when the renewal is committed; 0: the lease does not exist. */
  renew(lease: LeaseId): Promise<number> {
    if (this.#waiting.size === 0) queueMicrotask(() => this.flush(requestsInFlightMax));
    const renewal = this.#waiting.get(lease) ?? Promise.withResolvers<number>();
    this.#waiting.set(lease, renewal);
    return renewal.promise;
  }

  /** Sends the waiting renewals. By default all, so that the next request does not overtake them. */
  flush(inFlightMax = Number.POSITIVE_INFINITY): void {
    while (this.#waiting.size > 0 && this.#inFlight < inFlightMax) {
      const batch = new Map(this.#waiting.entries().take(storeLimits.renewedLeasesMax));
      for (const lease of batch.keys()) this.#waiting.delete(lease);
      void this.#send(batch);
    }
  }

  async #send(batch: ReadonlyMap<LeaseId, PromiseWithResolvers<number>>): Promise<void> {
    this.#inFlight += 1;
    try {
      const ttls = await this.#renewAll([...batch.keys()]);
      for (const [lease, { resolve }] of batch) resolve(ttls.get(lease) ?? 0);
    } catch (error) {
      // One lease that the caller may not renew must not end the streams of its other leases.
      if (error instanceof DeniedError && batch.size > 1) await this.#sendHalves([...batch]);
      else for (const { reject } of batch.values()) reject(error);
    }
    this.#inFlight -= 1;
    this.flush(requestsInFlightMax);
  }

  async #sendHalves(batch: readonly [LeaseId, PromiseWithResolvers<number>][]): Promise<void> {
    const halves = [batch.slice(0, batch.length >> 1), batch.slice(batch.length >> 1)];
    await Promise.all(halves.map((half) => this.#send(new Map(half))));
  }

  /** Returns the TTLs of the leases that exist. */
  async #renewAll(leases: readonly LeaseId[]): Promise<ReadonlyMap<LeaseId, number>> {
    if (leases.length === 1 || this.#host.now() < this.#sharesFrom) return this.#renewEach(leases);
    try {
      const reply = await this.#host.request({ kind: "leases-keep-alive", leases });
      if (reply.kind !== "leases-renewed") throw new Error(`unexpected reply: ${reply.kind}`);
      const unknown = new Set(reply.unknown);
      const renewed = leases.filter((lease) => !unknown.has(lease));
      return new Map(renewed.map((lease, at) => [lease, reply.ttlsMs[at]!]));
    } catch (error) {
      if (!(error instanceof LevelTooLowError)) throw error;
      this.#sharesFrom = this.#host.now() + levelRetryMs;
      return this.#renewEach(leases);
    }
  }

  async #renewEach(leases: readonly LeaseId[]): Promise<ReadonlyMap<LeaseId, number>> {
    const renewals = leases.map(async (lease): Promise<[LeaseId, number]> => {
      const reply = await this.#host.request({ kind: "lease-keep-alive", lease });
      if (reply.kind === "lease-renewed") return [lease, reply.ttlMs];
      if (reply.kind === "lease-unknown") return [lease, 0];
      throw new Error(`unexpected reply: ${reply.kind}`);
    });
    return new Map(await Promise.all(renewals));
  }
}
