/**
 * Fails calls at once while the cluster is known to be unreachable. An outage begins with a call that
 * times out because no leader responds, and ends when the client's probe gets a reply.
 */
import type { Host } from "../library/host/host.ts";

/** How long the probe continues after a failed call. Without a probe, the next call is sent. */
const probeMs = 5000;

type Outage = {
  readonly error: unknown;
  readonly end: Promise<void>;
  readonly probedUntil: number;
};

/** @internal */
export class OutageGuard {
  readonly #host: Host;
  #outage: Outage | null = null;

  constructor(host: Host) {
    this.#host = host;
  }

  async run<T>(call: () => Promise<T>): Promise<T> {
    const { clock, whenReconnected } = this.#host;
    try {
      if (this.#outage !== null && clock.now() < this.#outage.probedUntil) throw this.#outage.error;
      return await call();
    } catch (error) {
      const end = whenReconnected(error, probeMs);
      if (end === undefined) throw error;
      if (end !== this.#outage?.end) void end.then(() => (this.#outage = null));
      this.#outage = { error, end, probedUntil: clock.now() + probeMs };
      throw error;
    }
  }
}
