/**
 * Tells one of a client's idle workers that the same client has just sent a job. The worker's claim
 * then follows the job in the same commit, instead of waiting for the commit and for a watch.
 */

/** Returns true if the worker is idle and will claim the job. */
type OnOffer = () => boolean;

/** @internal */
export class JobOffers {
  readonly #byQueue = new Map<string, Set<OnOffer>>();

  /** Returns a function that stops the offers. */
  listen(queue: string, onOffer: OnOffer): () => void {
    const listeners = this.#byQueue.get(queue) ?? new Set();
    this.#byQueue.set(queue, listeners.add(onOffer));
    return () => {
      if (listeners.delete(onOffer) && listeners.size === 0) this.#byQueue.delete(queue);
    };
  }

  offer(queue: string): void {
    for (const onOffer of this.#byQueue.get(queue) ?? []) if (onOffer()) return;
  }
}
