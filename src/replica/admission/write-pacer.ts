/**
 * Makes a client's burst wait for the watchers that are receiving it. An embedded node can apply
 * writes several times as fast as it can deliver them, and its short history would not cover the gap.
 *
 * While the node waits for a watcher (`MachineService.awaitedUntil`), each client may write one step
 * per period. A client that writes less never waits, and neither does a lease renewal.
 */
import { addMs, distantPast, type Millis, minTime } from "../../base/ids.ts";
import { pacedWrites } from "../../machine/slowdown.ts";
import type { AcceptedWrite } from "./write-queue.ts";

type PacedWrite = Pick<AcceptedWrite, "client" | "sent" | "proposal">;

export class WritePacer {
  readonly #awaitedUntil: () => Millis;
  /** The bytes that each client has written in the current period. */
  readonly #writtenBytes = new Map<string, number>();
  #periodEndsAt: Millis = distantPast;
  #now: Millis = distantPast;

  constructor(awaitedUntil: () => Millis) {
    this.#awaitedUntil = awaitedUntil;
  }

  advance(now: Millis): void {
    this.#now = now;
    if (now < this.#periodEndsAt) return;
    this.#periodEndsAt = addMs(now, pacedWrites.periodMs);
    this.#writtenBytes.clear();
  }

  /** No events are delivered while an fsync blocks the thread, so that time does not count. */
  onBlocked(ms: number): void {
    this.#periodEndsAt = addMs(this.#periodEndsAt, ms);
  }

  onProposed({ client, sent }: PacedWrite): void {
    this.#writtenBytes.set(client, (this.#writtenBytes.get(client) ?? 0) + sent.length);
  }

  /** Returns the latest time at which a write stops waiting, or null if it need not wait. */
  heldUntil({ client, proposal }: PacedWrite): Millis | null {
    if ((this.#writtenBytes.get(client) ?? 0) < pacedWrites.stepBytes) return null;
    if (proposal?.overtakes !== undefined) return null;
    const until = minTime(this.#awaitedUntil(), this.#periodEndsAt);
    return until > this.#now ? until : null;
  }
}
