/**
 * A client stays with its cluster. After a restore or a recovery, a cluster with another id can run at the same addresses. Mirrors
 * follow that one, through a second client that they share.
 */
import { Client, type ClientTarget } from "../connection/client.ts";
import { addAbortListener } from "./abort.ts";
import { Calls } from "./calls.ts";
import { closedError } from "./errors.ts";

/** @internal Finds the cluster at the addresses that `connect` has found. */
export type FindAgain = () => Promise<ClientTarget>;

/** @internal */
export class Successor {
  readonly #first: Calls;
  readonly #findAgain: FindAgain | null;
  #last: Calls;
  #opening: Promise<Calls> | null = null;

  /** `findAgain` is null if the client is bound to the id of its cluster. */
  constructor(first: Calls, findAgain: FindAgain | null) {
    this.#first = first;
    this.#last = first;
    this.#findAgain = findAgain;
    addAbortListener(first.closed, () => this.#last.close());
  }

  /** The calls for the cluster that runs at the addresses, as far as earlier requests have shown. */
  async calls(): Promise<Calls> {
    const kinds = this.#last.client.report().map(({ reachability }) => reachability.kind);
    const isReplaced = kinds.includes("other-cluster") && !kinds.includes("answered");
    if (!isReplaced || this.#findAgain === null) return this.#last;
    this.#opening ??= this.#open(this.#findAgain).finally(() => (this.#opening = null));
    return await this.#opening;
  }

  async #open(findAgain: FindAgain): Promise<Calls> {
    const { timeoutMs, hint, closed } = this.#first;
    const target = await findAgain();
    const calls = new Calls(await Client.open(target), target, timeoutMs, hint);
    if (this.#last !== this.#first) this.#last.close();
    this.#last = calls;
    if (!closed.aborted) return calls;
    calls.close();
    throw closedError(closed);
  }
}
