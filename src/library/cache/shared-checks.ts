/**
 * Lets the reads of one turn of the event loop share a check of their cache. The check is sent after
 * all of them have begun, so it answers each read whose entry it leaves in memory, even if it comes
 * too late to open a window. If each read sent its own, many callers would make every check late.
 *
 * A shared check names the cache's prefix instead of an entry. The leader can hold the reply about
 * an entry, which would delay the reads of the others.
 */
import type { ClientMachine } from "../../connection/client.ts";
import type { KeyFilter } from "../../operations/key-filter.ts";
import type { EntryRead, LocalCopies } from "./local-copies.ts";

type Waiter = {
  readonly key: string;
  /** Sends a request for this read alone. */
  readonly send: () => Promise<EntryRead>;
  /** Called when a check leaves on behalf of this read. */
  readonly onSend: (() => void) | undefined;
  readonly resolve: (read: EntryRead | Promise<EntryRead>) => void;
};

/** @internal */
export class SharedChecks {
  readonly #machine: ClientMachine;
  readonly #copies: LocalCopies;
  readonly #sendCheck: (prefix: string) => Promise<EntryRead>;
  /** The reads of this turn, by the prefix of their cache. */
  readonly #unsent = new Map<string, Waiter[]>();
  /** The reads that depend on a shared check, whether or not it has been sent, by their key. */
  readonly #waiting = new Map<string, Set<Waiter>>();

  constructor(
    machine: ClientMachine,
    copies: LocalCopies,
    sendCheck: (prefix: string) => Promise<EntryRead>,
  ) {
    this.#machine = machine;
    this.#copies = copies;
    this.#sendCheck = sendCheck;
  }

  read(prefix: string, read: Omit<Waiter, "resolve">): Promise<EntryRead> {
    const result = new Promise<EntryRead>((resolve) => {
      const waiter = { ...read, resolve };
      const batch = this.#unsent.get(prefix) ?? [];
      if (batch.push(waiter) === 1) this.#machine.clock.defer(() => this.#check(prefix, batch));
      this.#unsent.set(prefix, batch);
      this.#waiting.set(read.key, (this.#waiting.get(read.key) ?? new Set()).add(waiter));
    });
    return this.#machine.wait(result);
  }

  /**
   * Sends the reads of these entries on their own. Call it before the client submits a write to
   * them, which those reads must not see.
   */
  readonly release = ({ prefix, isExact }: KeyFilter): void => {
    for (const key of isExact ? [prefix] : this.#waiting.keys())
      for (const waiter of key.startsWith(prefix) ? (this.#waiting.get(key) ?? []) : [])
        if (this.#remove(waiter)) waiter.resolve(waiter.send());
  };

  #check(prefix: string, batch: readonly Waiter[]): void {
    this.#unsent.delete(prefix);
    for (const { onSend } of batch) onSend?.();
    if (batch.length === 1) {
      // A lone read is its own check, so a changed entry needs no second round trip.
      const waiter = batch[0]!;
      if (this.#remove(waiter)) waiter.resolve(waiter.send());
      return;
    }
    const checked = this.#sendCheck(prefix);
    const answerAll = (answer: (waiter: Waiter) => EntryRead | Promise<EntryRead>): void => {
      for (const waiter of batch) if (this.#remove(waiter)) waiter.resolve(answer(waiter));
    };
    checked.then(
      (check) => answerAll(({ key, send }) => this.#copies.afterCheck(key, check) ?? send()),
      () => answerAll(() => checked),
    );
  }

  /** Returns false if the read no longer waits. */
  #remove(waiter: Waiter): boolean {
    const waiters = this.#waiting.get(waiter.key);
    if (waiters?.delete(waiter) !== true) return false;
    if (waiters.size === 0) this.#waiting.delete(waiter.key);
    return true;
  }
}
