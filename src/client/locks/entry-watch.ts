/**
 * Tells the holder of a lock when another writer deletes or replaces its queue entry. The next waiter then holds the lock at once.
 * Renewals would show that late, and not at all if the new version of the key has the same lease.
 */
import { addMs, nextRevision, type Revision } from "../../base/ids.ts";
import { listAllKeys } from "../../store/operations/command.ts";
import { lockTiming } from "./lock-queue.ts";
import type { ClusterAccess } from "./queue-follower.ts";

export type HeldEntry = {
  readonly key: string;
  readonly token: number;
  /** A revision at which the key still had the token as its revision. */
  readonly seenAt: Revision;
};

/** Returns a function that ends the watch. `onGone` is called at most once, and not after that function. */
export function watchEntry(
  { clock, submit, watch }: ClusterAccess,
  { key, token, seenAt }: HeldEntry,
  onGone: () => void,
): () => void {
  /** Cancels the timer, the watch or the read; there is one at a time. */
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
