/**
 * Notifies a lock holder when another writer deletes or replaces the holder's queue entry. Such a
 * change immediately passes the lock to the next waiter. Without a watch on the entry, the holder
 * would not find out until its next lease renewal. If the replacement entry used the same lease,
 * the holder would never find out.
 */
import { addMs, nextRevision, type Revision } from "../../base/ids.ts";
import { listAllKeys } from "../../operations/command.ts";
import { lockTiming } from "./lock-queue.ts";
import type { ClusterAccess } from "./queue-follower.ts";

export type HeldEntry = {
  readonly key: string;
  readonly token: number;
  /**
   * A store revision at which the queue entry was known to be unchanged. An entry is unchanged as
   * long as the revision of its key equals the fencing token.
   */
  readonly seenAt: Revision;
};

/**
 * Watches a lock holder's queue entry and calls `onGone` at most once if the entry is deleted or
 * replaced. Returns a function that stops the watch. `onGone` is never called after the watch has
 * stopped.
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
