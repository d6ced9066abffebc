/**
 * Batches requests when the gateway is under load. Requests from etcd clients arrive one at a time,
 * but they are far cheaper for the nodes to handle if several share a datagram and a journal entry.
 *
 * While many requests are in flight, the gateway holds new requests until the next response
 * arrives. After a large batch, it holds them for a fixed time instead. The fixed wait results in
 * fewer batches, and therefore in fewer writes to the client connections.
 */

const limits = {
  /**
   * The number of requests in flight at which the gateway starts to hold new requests for batching.
   * With fewer requests in flight, a new request is normally sent immediately.
   */
  inFlightMax: 8,
  /** Maximum time that a request is held. */
  waitMs: 3,
  /** A batch with at least this many requests counts as large. */
  largeCount: 64,
  waitAfterLargeMs: 1,
} as const;

export class RequestBatches {
  #inFlight = 0;
  #waiting = 0;
  #wasLastBatchLarge = false;
  /** Resolves when the held requests may be sent. */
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

/**
 * Coalesces identical reads. Callers that arrive while a read is in flight wait for the next read
 * and share its result. If such a caller reused the read in flight, the result could predate the
 * call.
 */
export class SharedReads {
  /** For each ID, the read in flight and the read that is queued after it. */
  readonly #reads = new Map<
    string,
    { readonly running: Promise<unknown>; next?: Promise<unknown> }
  >();

  /**
   * Returns the result of `read`. Concurrent callers that pass the same `id` may share a single
   * call to `read`, so they must all pass equivalent functions.
   */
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
