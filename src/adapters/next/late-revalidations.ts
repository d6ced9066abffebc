/**
 * Repeats the revalidations that could not reach the cluster. Next.js answers a route handler's request
 * without waiting for them. Without a retry, the old pages would return after the outage.
 */
import type { Boat } from "../../library/boat.ts";
import { TimeoutError } from "../../library/errors.ts";

type Cache = ReturnType<Boat["cache"]>;

/** Beyond this number of tags, the whole cache is cleared instead. */
const tagsMax = 1000;

/** @internal */
export class LateRevalidations {
  readonly #onError: (error: unknown) => void;
  /** The tags for the next attempt. */
  #tags = new Set<string>();
  #isSending = false;

  constructor(onError: (error: unknown) => void) {
    this.#onError = onError;
  }

  add(tags: Iterable<string>): void {
    for (const tag of tags) if (this.#tags.size <= tagsMax) this.#tags.add(tag);
  }

  /** Makes one attempt for each of the client's timeouts, until the cluster answers or the client closes. */
  async send(cache: Cache): Promise<void> {
    if (this.#isSending) return;
    this.#isSending = true;
    while (this.#tags.size > 0) {
      const tags = [...this.#tags];
      this.#tags = new Set();
      try {
        if (tags.length > tagsMax) await cache.clear();
        else await Promise.all(tags.map((tag) => cache.invalidate(tag)));
      } catch (error) {
        // A refusal has the same class, but comes at once and would come again.
        if (error instanceof TimeoutError && error.code !== "refused") this.add(tags);
        else this.#onError(error);
      }
    }
    this.#isSending = false;
  }
}
