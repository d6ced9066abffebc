/**
 * Adapts a simulated client to the `ClusterAccess` interface that the lock code in client/ uses.
 */
import type { Clock } from "../../../src/base/clock.ts";
import { createLockServices } from "../../../src/client/locks/lock-client.ts";
import {
  LockHolder,
  type LockHolderOptions,
  type LockListener,
} from "../../../src/client/locks/lock-holder.ts";
import type { ClusterAccess } from "../../../src/client/locks/queue-follower.ts";
import type { SimClient } from "../../../src/simulator/client.ts";

export const accessOf = (client: SimClient, clock: Clock): ClusterAccess => ({
  clock,
  submit({ operation, consistency, retryOf, deadline }, onResult) {
    const timeoutMs = Math.max(1, Math.floor(deadline - clock.now()));
    client.submit(operation, { consistency, retryOf, timeoutMs, onResult });
  },
  watch: (options, listener) => client.watch(options, listener).close,
});

/** Acquires a lock, by default without a time limit. Returns a function that releases it. */
export function holdLock(
  access: ClusterAccess,
  options: Pick<LockHolderOptions, "prefix" | "value" | "ttlMs" | "random"> &
    Partial<LockHolderOptions>,
  listener: Partial<LockListener>,
): () => void {
  const { clock } = access;
  const ignore = (): void => {};
  let cancelTimer = ignore;
  const step = (): void => {
    holder.step(clock.now());
    cancelTimer();
    cancelTimer = clock.scheduleAt(holder.wakeAt(clock.now()), step);
  };
  const noLimit = Number.POSITIVE_INFINITY;
  const holder = new LockHolder(
    { limit: 1, waitMs: noLimit, requestTimeoutMs: noLimit, ...options },
    {
      ...{ onWaiting: ignore, onHeld: ignore, onLost: ignore, onEnd: ignore, ...listener },
      services: createLockServices(access),
      onInput: step,
    },
    clock.now(),
  );
  step();
  return () => {
    holder.release(clock.now());
    step();
  };
}
