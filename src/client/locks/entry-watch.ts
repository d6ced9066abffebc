/**
 * Notifies a lock holder when another writer deletes or replaces its queue entry, which hands the
 * lock to the next waiter immediately. Lease renewals would only reveal this later, or never if the
 * new version of the key has the same lease.
 */
import { addMs, nextRevision, type Revision } from "../../base/ids.ts";
import { listAllKeys } from "../../store/operations/command.ts";
import { lockTiming } from "./lock-queue.ts";
import type { ClusterAccess } from "./queue-follower.ts";

export type HeldEntry = {
  readonly key: string;
  readonly token: number;
  /**
   * A revision at which the entry was known to be intact, that is, the key's revision still equaled
   * the token.
   */
  readonly seenAt: Revision;
};

/**
 * Watches a lock holder's queue entry, and calls `onGone` at most once if it is deleted or
 * replaced. Returns a function that stops watching, after which `onGone` is never called.
 */
export function watchEntry(
  { clock, submit, watch }: ClusterAccess,
  { key, token, seenAt }: HeldEntry,
  onGone: () => void,
): () => void {
  /** Cancels the current timer, watch or read. Only one of them is active at a time. */
  let cancel = (): void => {};
  const after = (ms: number, call: () => void): void => {
    cancel = clock.scheduleAt(addMs(clock.now(), ms), call);
  };
  const readLater = (): void => after(lockTiming.entryReadMs, read);
  const watchAfter = (revision: Revision): void => {
    cancel = watch(
      { prefix: key, isExact: true, from: nextRevision(revision), atLeader: true },
      {
        onEvents: (events) => {
          if (events.length === 0) return;
          cancel();
          onGone();
        },
        onEnded: () => {
          cancel();
          readLater();
        },
      },
    );
  };
  const read = (): void => {
    let isCancelled = false;
    cancel = () => {
      isCancelled = true;
    };
    const operation = { ...listAllKeys, prefix: key, limit: 1 };
    const deadline = addMs(clock.now(), lockTiming.requestTimeoutMs);
    submit({ operation, consistency: "linearizable", retryOf: null, deadline }, (result) => {
      if (isCancelled) return;
      if (result.kind !== "committed" || result.reply.kind !== "listed") return readLater();
      const [entry] = result.reply.items;
      if (entry?.key === key && entry.revision === token) watchAfter(result.reply.revision);
      else onGone();
    });
  };
  after(lockTiming.entryWatchMs, () => watchAfter(seenAt));
  return () => cancel();
}
