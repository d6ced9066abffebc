/**
 * The tracing channels of node:diagnostics_channel: `rusty-boat:call`, `rusty-boat:add` and
 * `rusty-boat:run`. Their messages have the attribute names of OpenTelemetry.
 */
import { tracingChannel } from "node:diagnostics_channel";
import type { Operation } from "../store/operations/command.ts";
import { decodeKey } from "./entry.ts";
import { BoatError } from "./errors.ts";

/** What the messages of all tracing channels have. The runtime adds `result` or `error`. */
export type TracingMessage<Attributes> = {
  /** `error.type` is added after a failure: the code of a BoatError, or the name of another error. */
  readonly attributes: Attributes & { "error.type"?: string };
  /** A subscriber can set it at `start`, to run the call or the handler in a separate context. */
  within?: <T>(work: () => T) => T;
};

/** The message of a call. */
export type CallMessage = TracingMessage<{
  readonly "db.system.name": "rusty-boat";
  /** The operation: `put`, `incr`, `lease-grant`. */
  readonly "db.operation.name": string;
  /** The operation and the key, prefix or name: `put config/color`. */
  readonly "db.query.text": string;
}>;

/** The headers of W3C Trace Context, as a job stores them. Each has at most 512 characters. */
export type JobTrace = {
  readonly traceparent: string;
  readonly tracestate?: string | undefined;
  /** The run links to this trace, and does not continue it. */
  readonly isLinked?: boolean | undefined;
};

/** The message on `rusty-boat:add` and `rusty-boat:run`. */
export type JobMessage = TracingMessage<{
  readonly "messaging.system": "rusty-boat";
  /** "send" for `add` and `addMany`, "create" for `tx.add` and `repeat`, "process" for a run. */
  readonly "messaging.operation.name": "send" | "create" | "process";
  readonly "messaging.operation.type": "send" | "create" | "process";
  /** The queue. */
  readonly "messaging.destination.name": string;
  readonly "messaging.message.id"?: string;
  readonly "messaging.batch.message_count"?: number;
  readonly "rusty_boat.job.attempt"?: number;
}> & {
  /** A subscriber of `rusty-boat:add` sets it at `start`. The runs of the job get it. */
  trace?: JobTrace | undefined;
};

type Message = TracingMessage<object>;

/** @internal */
export class Channel<Own extends Message> {
  readonly #channel: ReturnType<typeof tracingChannel<Own, Own>>;

  constructor(name: string) {
    this.#channel = tracingChannel<Own, Own>(`rusty-boat:${name}`);
  }

  get hasSubscribers(): boolean {
    const { start, asyncEnd, error } = this.#channel;
    return start.hasSubscribers || asyncEnd.hasSubscribers || error.hasSubscribers;
  }

  /** Publishes `start` and calls `call` before it returns. */
  publish<T>(message: Own, call: () => Promise<T>): Promise<T> {
    const described = async (): Promise<T> => {
      try {
        return await call();
      } catch (error) {
        message.attributes["error.type"] = errorTypeOf(error);
        throw error;
      }
    };
    return this.#channel.tracePromise(described, message);
  }
}

/** `_OTHER` is the fallback of OpenTelemetry. */
const errorTypeOf = (error: unknown): string =>
  error instanceof BoatError ? error.code : error instanceof Error ? error.name : "_OTHER";

/** @internal Calls `work` in the context that a subscriber has chosen. */
export const within = <T>(message: Message | null, work: () => T): T =>
  message?.within === undefined ? work() : message.within(work);

const calls = new Channel<CallMessage>("call");

/** @internal The names of the command line: `put`, `delete`, `list`. */
export const describeOperation = (operation: Operation) => ({
  name: operation.kind.replace(/-range$/, ""),
  subject: decodeKey(
    "key" in operation ? operation.key : "prefix" in operation ? operation.prefix : "",
  ),
});

/** @internal */
export const isTraced = (): boolean => calls.hasSubscribers;

/** @internal */
export function traced<T>(name: string, subject: string, call: () => Promise<T>): Promise<T> {
  const message: CallMessage = {
    attributes: {
      "db.system.name": "rusty-boat",
      "db.operation.name": name,
      "db.query.text": `${name} ${subject}`.trimEnd(),
    },
  };
  return calls.publish(message, () => within(message, call));
}
