/**
 * Tracks the gRPC and JSON calls in progress and enforces their deadlines. This module also ends
 * the calls when the server shuts down.
 */
import { CallCounters } from "./call-counters.ts";
import { EtcdError, etcdError, type GrpcCode, toEtcdError } from "./errors.ts";
import { type Call, type Method, methodsByGrpcPath } from "./services.ts";

const methodsAt = (...paths: readonly string[]): ReadonlySet<Method | undefined> =>
  new Set(paths.map((path) => methodsByGrpcPath.get(path)));

const withManyRequests = methodsAt(
  "/etcdserverpb.Watch/Watch",
  "/etcdserverpb.Lease/LeaseKeepAlive",
);
/** Methods that keep streaming indefinitely after the client's last request. */
const endless = methodsAt(
  "/etcdserverpb.Watch/Watch",
  "/v3electionpb.Election/Observe",
  "/grpc.health.v1.Health/Watch",
);
/** Methods that put a key in a lock's queue and then wait for other clients. */
const queued = methodsAt("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign");

export const hasManyRequests = (method: Method): boolean => withManyRequests.has(method);

const timing = {
  /**
   * A call with less time than this until its deadline is rejected, because the response would
   * arrive too late.
   */
  remainingMsMin: 0.1,
  /** Minimum and maximum interval between scans for calls that have missed their deadline. */
  searchMsMin: 10,
  searchMsMax: 60_000,
} as const;

const units = "HMSmun";
const unitMs = [3_600_000, 60_000, 1000, 1, 1e-3, 1e-6] as const;

/**
 * Converts a `grpc-timeout` value such as "250m" to a deadline on the `performance.now` clock.
 * Returns null if the value is malformed.
 */
export function parseDeadline(timeout: string): number | null {
  const digits = timeout.length - 1;
  const ms = digits < 1 || digits > 8 ? undefined : unitMs[units.indexOf(timeout[digits]!)];
  if (ms === undefined) return null;
  let count = 0;
  for (let at = 0; at < digits; at++) {
    const digit = timeout.charCodeAt(at) - 0x30;
    if (digit < 0 || digit > 9) return null;
    count = 10 * count + digit;
  }
  return performance.now() + count * ms;
}

export const noDeadline = Number.POSITIVE_INFINITY;

const deadlineError = (): EtcdError =>
  new EtcdError("deadlineExceeded", "context deadline exceeded");

export abstract class OpenCall {
  protected readonly calls: OpenCalls;
  readonly method: Method;
  readonly call: Call;
  readonly deadline: number;
  /** How many of the client's request messages have arrived. "some" means that more may follow. */
  requests: "none" | "some" | "all" = "none";
  /**
   * `startedAt` is the call's start time. `place` is its index in the array of open calls, or -1 if
   * it is not open. `OpenCalls` sets both fields.
   */
  startedAt = 0;
  place = -1;
  hasEnded = false;

  constructor(calls: OpenCalls, { method, call, deadline }: CallStart) {
    this.calls = calls;
    this.method = method;
    this.call = call;
    this.deadline = deadline;
  }

  end(error: Error | null): void {
    const reason = error === null ? null : (this.call.cancelReason ?? toEtcdError(error));
    this.calls.remove(this, reason?.code ?? null);
    this.sendStatus(reason);
    if (reason !== null) this.call.cancel(reason);
  }

  /**
   * Ends the response with an error, even if the client is not reading. The method's handler is not
   * notified.
   */
  interrupt(error: EtcdError): void {
    this.sendStatus(error);
  }

  /** Sends the call's final status. Implementations ignore every status after the first. */
  protected abstract sendStatus(error: EtcdError | null): void;
}

export type CallStart = Pick<OpenCall, "method" | "call" | "deadline">;

/**
 * Throws if the gRPC call's deadline has passed or is about to pass. Run this check before handing
 * the call's first request to its handler.
 */
export function checkDeadline({ deadline }: OpenCall): void {
  if (deadline !== noDeadline && deadline - performance.now() < timing.remainingMsMin)
    throw deadlineError();
}

/**
 * The calls in progress. They share a single timer for their deadlines, because most clients set a
 * deadline on every call.
 */
export class OpenCalls {
  readonly counters = new CallCounters(hasManyRequests);
  /**
   * The open calls, in no particular order. This is an array because a `Set` would have to hash
   * every call.
   */
  readonly #calls: OpenCall[] = [];
  #timer: ReturnType<typeof setTimeout> | undefined;
  #searchAt = noDeadline;

  get count(): number {
    return this.#calls.length;
  }

  add(open: OpenCall): void {
    open.startedAt = performance.now();
    open.place = this.#calls.push(open) - 1;
    this.counters.onStarted(open.method);
    if (open.deadline < this.#searchAt) this.#scheduleSearch(open.deadline);
  }

  /** Removes a finished call and records its result. `code` is null if the call succeeded. */
  remove(open: OpenCall, code: GrpcCode | null): void {
    if (open.place < 0) return;
    const last = this.#calls.pop()!;
    if (last !== open) this.#calls[open.place] = last;
    last.place = open.place;
    open.place = -1;
    this.counters.onEnded(open.method, code, performance.now() - open.startedAt);
  }

  /**
   * Cancels a call's handler, for example because the client disconnected. A Lock or Campaign call
   * stays open until the handler has deleted the call's key from the lock's queue.
   */
  cancel(open: OpenCall, reason?: EtcdError): void {
    if (!isQueued(open)) this.remove(open, reason?.code ?? "cancelled");
    open.call.cancel(reason);
  }

  /** Sends the error to the client and cancels the call's handler. */
  abort(open: OpenCall, error: EtcdError): void {
    open.interrupt(error);
    this.cancel(open, error);
  }

  /**
   * Ends the calls that would otherwise run indefinitely, with an error that makes clients try
   * another server.
   */
  stopWaiting(): void {
    for (const open of [...this.#calls]) {
      const { method, call, requests } = open;
      // A Lock or Campaign call deletes its key before it responds, so that the client's retry
      // does not adopt a key that is about to be deleted.
      if (isQueued(open)) call.cancel(etcdError("stopped"));
      else if (endless.has(method) || (hasManyRequests(method) && requests !== "all"))
        this.abort(open, etcdError("stopped"));
    }
  }

  close(): void {
    for (const open of [...this.#calls]) this.abort(open, etcdError("stopped"));
    clearTimeout(this.#timer);
  }

  #scheduleSearch(deadline: number): void {
    const now = performance.now();
    const ms = Math.min(Math.max(deadline - now, timing.searchMsMin), timing.searchMsMax);
    if (now + ms >= this.#searchAt) return;
    this.#searchAt = now + ms;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#abortLate(), ms).unref();
  }

  #abortLate(): void {
    const now = performance.now();
    let next = noDeadline;
    for (const open of [...this.#calls]) {
      if (open.deadline > now) next = Math.min(next, open.deadline);
      else this.abort(open, deadlineError());
    }
    this.#searchAt = noDeadline;
    if (next !== noDeadline) this.#scheduleSearch(next);
  }
}

const isQueued = ({ method, requests }: OpenCall): boolean =>
  requests !== "none" && queued.has(method);
