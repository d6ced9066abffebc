/**
 * Fails calls at once while the cluster is known to be unreachable. After a call has timed out, a
 * probe asks for the leader (reconnection.ts). The outage begins once no leader has answered for
 * `silentMs`, and ends when the probe gets a reply.
 *
 *     reachable ──a call times out──▶ probing ──`silentMs` without a leader──▶ outage
 *         ▲──────────────────────────────┴──the probe is answered, or has ended──┘
 */
import { forwardCode } from "../../base/error-codes.ts";
import type { Millis } from "../../base/ids.ts";
import { BoatError, TimeoutError } from "../errors.ts";
import { type Host, sleep } from "./host.ts";

/** @internal */
export type OutageTiming = {
  readonly silentMs: number;
  /** How long the probe continues after a failed call. Without a probe, the next call is sent. */
  readonly probeMs: number;
};

type Probe = {
  /** The error of the last call that has timed out. */
  readonly error: BoatError;
  readonly end: Promise<void>;
  readonly outageAt: number;
  readonly until: number;
};

type GuardHost = Pick<Host, "clock" | "closed" | "wait" | "whenReconnected">;

/** @internal */
export class OutageGuard {
  readonly #host: GuardHost;
  readonly #timing: OutageTiming;
  #probe: Probe | null = null;

  constructor(host: GuardHost, timing: OutageTiming) {
    this.#host = host;
    this.#timing = timing;
  }

  get state(): "reachable" | "probing" | "outage" {
    const probe = this.#probe;
    if (probe === null) return "reachable";
    const now = this.#host.clock.now();
    if (now >= probe.until) return "reachable";
    return now < probe.outageAt ? "probing" : "outage";
  }

  /** Reports a call that has failed. The client has waited for a leader since `silentSince`. */
  onFailed(error: unknown, silentSince: Millis): void {
    const { clock, whenReconnected } = this.#host;
    const { silentMs, probeMs } = this.#timing;
    const end = whenReconnected(error, probeMs);
    if (end === undefined || !(error instanceof BoatError)) return;
    const earlier = this.state === "reachable" ? null : this.#probe;
    if (end !== this.#probe?.end) void end.then(() => (this.#probe = null));
    const outageAt = Math.min(silentSince + silentMs, earlier?.outageAt ?? Infinity);
    this.#probe = { error, end, outageAt, until: clock.now() + probeMs };
  }

  /**
   * Fails a call during an outage. That takes a millisecond, because a caller that retries in a loop
   * would otherwise block the event loop, and the probe could never be answered.
   */
  async reject(): Promise<never> {
    const { error } = this.#probe!;
    // The earlier call may have been a write, whose outcome is unknown.
    const code = error.applied === "no" ? forwardCode(error.code) : "no-answer";
    this.onFailed(error, this.#host.clock.now());
    await this.#host.wait(sleep(this.#host, 1, {}));
    const text = `the call was not sent, because no leader has answered since an earlier call failed: ${error.message}`;
    throw new TimeoutError(text, { code, applied: "no" });
  }

  /** Runs a call unless there is an outage, and reports its failure. */
  async run<T>(call: () => Promise<T>): Promise<T> {
    if (this.state === "outage") return await this.reject();
    const calledAt = this.#host.clock.now();
    try {
      return await call();
    } catch (error) {
      this.onFailed(error, calledAt);
      throw error;
    }
  }
}
