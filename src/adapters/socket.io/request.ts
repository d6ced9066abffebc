/**
 * Collects the replies to one request. The request is complete when each server that had a key when
 * it was published has replied, or has closed gracefully. In every other case, it fails.
 *
 *     publishing ──▶ waiting ──▶ acknowledging ──▶ ended
 *          └────────────┴────────────────────────────┘
 */
import { assert, unreachable } from "../../base/assert.ts";
import type { Reply } from "./messages.ts";

/** @internal */
export type RequestHandlers = {
  /** Called at most once. `values` has the servers' results, and `acks` the number of their acks. */
  readonly onComplete: (values: unknown[], acks: number) => void;
  /** Called instead of `onComplete`, with the results so far. */
  readonly onFailure: (error: unknown, values: unknown[]) => void;
  readonly onAck?: (value: unknown) => void;
};

type State = "publishing" | "waiting" | "acknowledging" | "ended";

/** A longer delay would make `setTimeout` fire at once. */
const timeoutMsMax = 2 ** 31 - 1;

/** @internal */
export class Request {
  readonly #handlers: RequestHandlers;
  readonly #onEnd: () => void;
  readonly #timer: ReturnType<typeof setTimeout>;
  #state: State = "publishing";
  /** The replies that have arrived before the list of servers. */
  readonly #early: (readonly [from: string, reply: Reply])[] = [];
  #servers: ReadonlySet<string> = new Set();
  #missing = new Set<string>();
  readonly #values: unknown[] = [];
  #expectedAcks = 0;
  #receivedAcks = 0;

  constructor(handlers: RequestHandlers, timeoutMs: number, onEnd: () => void) {
    this.#handlers = handlers;
    this.#onEnd = onEnd;
    // Like Socket.IO's own timeouts, this one uses real time even in a `testCluster`, because the
    // application's handlers and sockets do.
    this.#timer = setTimeout(
      () => this.fail(this.#timeoutError()),
      Math.min(timeoutMs, timeoutMsMax),
    );
  }

  /** Takes the other servers that had a key when the request was published. */
  onPublished(servers: readonly string[]): void {
    if (this.#state === "ended") return;
    assert(this.#state === "publishing", "a request is published once");
    this.#state = "waiting";
    this.#servers = new Set(servers);
    this.#missing = new Set(servers);
    for (const [from, reply] of this.#early.splice(0)) this.onReply(from, reply);
    this.#advance();
  }

  onReply(from: string, reply: Reply): void {
    if (this.#state === "publishing") return void this.#early.push([from, reply]);
    if (this.#state === "ended" || !this.#servers.has(from)) return;
    switch (reply.type) {
      case "ack":
        this.#receivedAcks += 1;
        this.#handlers.onAck?.(reply.value);
        break;
      case "result":
        if (!this.#missing.delete(from)) return;
        for (const value of reply.values) this.#values.push(value);
        this.#expectedAcks += reply.acks ?? 0;
        break;
      case "failure":
        return this.fail(new Error(`another server could not reply: ${reply.reason}`));
      default:
        unreachable(reply);
    }
    this.#advance();
  }

  fail(error: unknown): void {
    const isOpen = this.#state === "publishing" || this.#state === "waiting";
    this.#end();
    if (isOpen) this.#handlers.onFailure(error, this.#values);
  }

  #advance(): void {
    const isComplete = this.#state === "waiting" && this.#missing.size === 0;
    if (isComplete) this.#state = "acknowledging";
    if (this.#state === "acknowledging" && this.#receivedAcks >= this.#expectedAcks) this.#end();
    if (isComplete) this.#handlers.onComplete(this.#values, this.#expectedAcks);
  }

  #end(): void {
    this.#state = "ended";
    clearTimeout(this.#timer);
    this.#onEnd();
  }

  /** Applications match the Redis adapter's wording. */
  #timeoutError(): Error {
    if (this.#state === "publishing")
      return new Error("timeout reached: the cluster has not confirmed the request");
    const { size } = this.#servers;
    const received = size - this.#missing.size;
    return new Error(`timeout reached: only ${received} responses received out of ${size}`);
  }
}
