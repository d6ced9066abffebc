/**
 * Sends requests together under load. Each datagram and each entry of the journal costs the nodes far more than one more request in it,
 * and the requests of many etcd clients arrive one after the other. While there are many in flight, new ones wait for the next response.
 * After a large batch, they wait for a fixed time instead: fewer batches also mean fewer writes to the connections of the clients.
 */

const limits = {
  /** Up to this number in flight, a request does not wait. */
  inFlightMax: 8,
  /** A request waits at most this long. */
  waitMs: 3,
  /** A batch with this many requests is large. */
  largeCount: 64,
  waitAfterLargeMs: 1,
} as const;

export class RequestBatches {
  #inFlight = 0;
  #waiting = 0;
  #wasLastBatchLarge = false;
  /** Resolved when the requests that wait may be sent. */
  #nextBatch: PromiseWithResolvers<void> | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;

  async send<Result>(request: () => Promise<Result>): Promise<Result> {
    if (this.#inFlight >= limits.inFlightMax || this.#wasLastBatchLarge) await this.#waitForBatch();
    this.#inFlight += 1;
    try {
      return await request();
    } finally {
      this.#inFlight -= 1;
      if (!this.#wasLastBatchLarge) this.#sendBatch();
    }
  }

  #waitForBatch(): Promise<void> {
    this.#waiting += 1;
    if (this.#nextBatch === null) {
      this.#nextBatch = Promise.withResolvers();
      const waitMs = this.#wasLastBatchLarge ? limits.waitAfterLargeMs : limits.waitMs;
      this.#timer = setTimeout(() => this.#sendBatch(), waitMs);
    }
    return this.#nextBatch.promise;
  }

  #sendBatch(): void {
    if (this.#nextBatch === null) return;
    clearTimeout(this.#timer);
    this.#wasLastBatchLarge = this.#waiting >= limits.largeCount;
    this.#waiting = 0;
    this.#nextBatch.resolve();
    this.#nextBatch = null;
  }
}

/** Callers that ask for the same read while it is in flight share the next one. So each gets a state from after its call. */
export class SharedReads {
  /** The read in flight, and the one that begins after it. */
  readonly #reads = new Map<
    string,
    { readonly running: Promise<unknown>; next?: Promise<unknown> }
  >();

  /** All calls with one id must pass the same read. */
  read<Result>(id: string, read: () => Promise<Result>): Promise<Result> {
    const begin = (): Promise<Result> => {
      const running = read().finally(() => {
        if (this.#reads.get(id)?.next === undefined) this.#reads.delete(id);
      });
      this.#reads.set(id, { running });
      return running;
    };
    const shared = this.#reads.get(id);
    if (shared === undefined) return begin();
    shared.next ??= shared.running.then(begin, begin);
    return shared.next as Promise<Result>;
  }
}
