/** Connects the I/O-free lock and lease logic in client/ to a client and its clock. */
import type { Clock } from "../base/clock.ts";
import type { RenewalHost } from "../client/locks/lease-renewals.ts";
import { createLockServices, type LockServices } from "../client/locks/lock-client.ts";
import type { LockConnection, LockHolder } from "../client/locks/lock-holder.ts";
import type { QueueWatchListener } from "../client/locks/queue-follower.ts";
import type { WatchOptions } from "../client/watches/watch.ts";
import { EventLoop } from "../platform/event-loop.ts";
import type { WatchStream } from "./watch-stream.ts";

type Stream = Pick<WatchStream, "next" | "close">;

type LockHost = RenewalHost & {
  readonly clock: Clock;
  readonly watch: (options: WatchOptions) => Stream | Promise<Stream>;
};

/**
 * Creates the lock services for a client. Call it only once per client, so that all of the client's
 * locks and leases share requests.
 */
export const lockServicesOf = (client: LockHost): LockServices =>
  createLockServices({
    ...client,
    watch(options, listener) {
      const opened = Promise.resolve(client.watch(options));
      let isClosed = false;
      void opened.then((stream) => readUpdates(stream, listener, () => isClosed));
      return () => {
        isClosed = true;
        void opened.then((stream) => stream.close());
      };
    },
  });

async function readUpdates(
  stream: Stream,
  { onEvents, onEnded }: QueueWatchListener,
  isClosed: () => boolean,
): Promise<void> {
  while (!isClosed()) {
    const update = await stream.next(Number.POSITIVE_INFINITY);
    if (isClosed()) return;
    if (update.kind !== "events") return onEnded();
    onEvents(update.events);
  }
}

/**
 * Drives a `LockHolder` (client/locks/lock-holder.ts) or an object that wraps a `LockHolder`. The
 * runner calls `step` after each input and whenever `wakeAt` is reached.
 */
export class LockRunner<Holder extends Pick<LockHolder, "step" | "wakeAt">> {
  /**
   * The holder being driven. Call the runner's `step` after calling any of the holder's methods.
   */
  readonly holder: Holder;
  readonly #loop: EventLoop;

  constructor(services: LockServices, create: (connection: LockConnection) => Holder) {
    this.#loop = new EventLoop(services.access.clock, (now) => {
      this.holder.step(now);
      return this.holder.wakeAt(now);
    });
    this.holder = create({ services, onInput: this.step });
  }

  readonly step = (): void => this.#loop.run();

  stop(): void {
    this.#loop.stop();
  }
}
