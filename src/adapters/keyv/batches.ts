/** Reads and writes many keys with few requests, and without holding all values in memory. */
import { forwardCode } from "../../base/error-codes.ts";
import { BoatError } from "../../library/errors.ts";
import type { KeyCalls } from "../../library/key-calls.ts";
import type { Pair } from "./namespaces.ts";

/**
 * @internal Yields the pairs under a prefix, with the prefix removed. Each page is read at the
 * current revision, because a cache does not keep the earlier values of its entries.
 */
export async function* pagesOf(storage: KeyCalls, prefix: string): AsyncGenerator<Pair[], void> {
  let from = prefix;
  for (;;) {
    // A value that this client is still writing must not outlive a later `clear`.
    const calls = from === prefix ? storage.within({ followsWrites: "to-range" }) : storage;
    const pages = calls.pages({ prefix, from })[Symbol.asyncIterator]();
    let next = await pages.next();
    while (next.done !== true && next.value.length === 0) next = await pages.next();
    await pages.return?.();
    if (next.done === true) return;
    const entries = next.value;
    yield entries.map((entry) => ({ key: entry.key.slice(prefix.length), value: entry.text() }));
    from = `${entries.at(-1)?.key}\0`;
  }
}

/** @internal Deletes the keys of one page in one transaction. */
export async function deleteAll(storage: KeyCalls, keys: readonly string[]): Promise<void> {
  if (keys.length > 0) await storage.txn({ do: keys.map((key) => ({ delete: key })) });
}

/**
 * @internal Returns the results of writes that were started together. If some of them fail, the
 * error describes all of them.
 */
export async function allWrites(
  call: string,
  writes: readonly Promise<boolean>[],
): Promise<boolean[]> {
  const outcomes = await Promise.allSettled(writes);
  const errors = outcomes.flatMap((one): unknown[] =>
    one.status === "rejected" ? [one.reason] : [],
  );
  const [cause] = errors;
  const isRefusal = (error: unknown): boolean =>
    error instanceof BoatError && error.applied === "no";
  const isAllRefused = errors.length === writes.length && errors.every(isRefusal);
  if (!(cause instanceof BoatError) || isAllRefused) return await Promise.all(writes);
  const done = `${writes.length - errors.length} of ${writes.length} keys are done`;
  throw new BoatError(`${call}: ${done}; call again to finish the rest: ${cause.message}`, {
    code: forwardCode(cause.code),
    applied: "unknown",
    cause,
  });
}
