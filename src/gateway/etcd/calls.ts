/** The calls that a server has begun and not ended, over gRPC or JSON: their deadlines, and their end when the server stops. */
import { CallCounters } from "./call-counters.ts";
import { EtcdError, etcdError, type GrpcCode, toEtcdError } from "./errors.ts";
import { type Call, type Method, methodsByGrpcPath } from "./services.ts";

const methodsAt = (...paths: readonly string[]): ReadonlySet<Method | undefined> =>
  new Set(paths.map((path) => methodsByGrpcPath.get(path)));

const withManyRequests = methodsAt(
  "/etcdserverpb.Watch/Watch",
  "/etcdserverpb.Lease/LeaseKeepAlive",
);
/** They continue after the last request of the client. */
const endless = methodsAt(
  "/etcdserverpb.Watch/Watch",
  "/v3electionpb.Election/Observe",
  "/grpc.health.v1.Health/Watch",
);
/** They wait for another client, with a key in the queue of a lock. */
const queued = methodsAt("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign");

export const hasManyRequests = (method: Method): boolean => withManyRequests.has(method);

const timing = {
  /** A call with less time left is not begun: its response would be too late. */
  remainingMsMin: 0.1,
  /** Time between two searches for calls whose deadline has passed. */
  searchMsMin: 10,
  searchMsMax: 60_000,
} as const;

const units = "HMSmun";
const unitMs = [3_600_000, 60_000, 1000, 1, 1e-3, 1e-6] as const;

/** Returns the deadline for a `grpc-timeout` such as "250m", on the clock of `performance.now`; null if it is malformed. */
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
  /** "some": the client may send more. */
  requests: "none" | "some" | "all" = "none";
  /** Set by `OpenCalls`: when the call has begun, and its place in the list; -1: it is not open. */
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

  /** Ends the response, also if the client does not read it. The method learns nothing. */
  interrupt(error: EtcdError): void {
    this.sendStatus(error);
  }

  /** Only the first status of a call is sent. */
  protected abstract sendStatus(error: EtcdError | null): void;
}

export type CallStart = Pick<OpenCall, "method" | "call" | "deadline">;

/** Call it before the first request is passed to the method. */
export function checkDeadline({ deadline }: OpenCall): void {
  if (deadline !== noDeadline && deadline - performance.now() < timing.remainingMsMin)
    throw deadlineError();
}

/** One timer serves all deadlines, because most clients send one with every call. */
export class OpenCalls {
  readonly counters = new CallCounters(hasManyRequests);
  /** In no order. A set would have to hash every call. */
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

  /** The method has ended. `code`: null for success. */
  remove(open: OpenCall, code: GrpcCode | null): void {
    if (open.place < 0) return;
    const last = this.#calls.pop()!;
    if (last !== open) this.#calls[open.place] = last;
    last.place = open.place;
    open.place = -1;
    this.counters.onEnded(open.method, code, performance.now() - open.startedAt);
  }

  /** The client has left. A queued call stays open until it has deleted its key. */
  cancel(open: OpenCall, reason?: EtcdError): void {
    if (!isQueued(open)) this.remove(open, reason?.code ?? "cancelled");
    open.call.cancel(reason);
  }

  /** Ends the call with the error, and cancels its work. */
  abort(open: OpenCall, error: EtcdError): void {
    open.interrupt(error);
    this.cancel(open, error);
  }

  /** Ends the calls that would not end by themselves, with an error after which clients try another server. */
  stopWaiting(): void {
    for (const open of [...this.#calls]) {
      const { method, call, requests } = open;
      // It responds after it has deleted its key. Otherwise it could delete the key of the client's next attempt.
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
