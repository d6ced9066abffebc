/**
 * Tracks the calls that need several requests to write, such as `transact` and `addMany`. Between
 * two of those requests, the client's window does not know that a write is unfinished.
 */
import { pluralize } from "../../base/plural.ts";
import { warn } from "../warnings.ts";

/** @internal */
export class LongWrites {
  /** The name of each call that has not settled. */
  readonly #running = new Map<Promise<unknown>, string>();

  get isEmpty(): boolean {
    return this.#running.size === 0;
  }

  /** Resolves when the calls that are running now have settled. */
  settled(): Promise<unknown> {
    return Promise.allSettled(this.#running.keys());
  }

  /** Makes `dispose` wait for a call. Return the result to the caller, who must handle its error. */
  async track<T>(name: string, call: Promise<T>): Promise<T> {
    this.#running.set(call, name);
    try {
      return await call;
    } finally {
      this.#running.delete(call);
    }
  }

  /**
   * Warns about the calls that have not failed although the client is closed. The process may exit
   * before they do, for example if the callback of `transact` is still running.
   */
  warnAboutUnfinished(): void {
    if (this.#running.size === 0) return;
    const names = [...new Set(this.#running.values())].map((name) => `\`${name}\``).join(", ");
    warn(
      "write-unfinished",
      `\`dispose\` closed the client during ${pluralize(this.#running.size, "call")} of ${names}, whose remaining writes are not applied`,
      "To wait longer, pass a longer `timeoutMs` to `dispose`.",
    );
    this.#running.clear();
  }
}
