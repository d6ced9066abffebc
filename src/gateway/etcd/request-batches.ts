/**
 * Sends requests together under load. Each datagram and each entry of the journal costs the nodes far more than one more request in it,
 * and the requests of many etcd clients arrive one after the other. While there are many in flight, new ones wait for the next response.
 */

const limits = {
  /** Up to this number in flight, a request does not wait. */
  inFlightMax: 8,
  /** A request waits at most this long. */
  waitMs: 3,
} as const;

export class RequestBatches {
  #inFlight = 0;
  /** Resolved when the requests that wait may be sent. */
  #nextBatch: PromiseWithResolvers<void> | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;

  async send<Result>(request: () => Promise<Result>): Promise<Result> {
    if (this.#inFlight >= limits.inFlightMax) await this.#waitForBatch();
    this.#inFlight += 1;
    try {
      return await request();
    } finally {
      this.#inFlight -= 1;
      this.#sendBatch();
    }
  }

  #waitForBatch(): Promise<void> {
    if (this.#nextBatch === null) {
      this.#nextBatch = Promise.withResolvers();
      this.#timer = setTimeout(() => this.#sendBatch(), limits.waitMs);
    }
    return this.#nextBatch.promise;
  }

  #sendBatch(): void {
    if (this.#nextBatch === null) return;
    clearTimeout(this.#timer);
    this.#nextBatch.resolve();
    this.#nextBatch = null;
  }
}
