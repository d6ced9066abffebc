/**
 * Publishes to the node:diagnostics_channel tracing channels `rusty-boat:call`, `rusty-boat:add`
 * and `rusty-boat:run`. The messages use OpenTelemetry attribute names.
 */
import { tracingChannel } from "node:diagnostics_channel";
import type { Operation } from "../operations/command.ts";
import { decodeKey } from "./entry.ts";
import { BoatError } from "./errors.ts";

/**
 * The fields shared by the messages on all tracing channels. The runtime adds `result` or `error`.
 */
export type TracingMessage<Attributes> = {
  /**
   * The OpenTelemetry attributes. After a failure, `error.type` holds the error's code if the error
   * is a BoatError, and its name otherwise.
   */
  readonly attributes: Attributes & { "error.type"?: string };
  /**
   * A subscriber can set this in its `start` handler to run the call or job handler in an async
   * context of its choice.
   */
  within?: <T>(work: () => T) => T;
};

/** The message published on `rusty-boat:call`. */
export type CallMessage = TracingMessage<{
  readonly "db.system.name": "rusty-boat";
  /** The operation name, such as `put`, `incr` or `lease-grant`. */
  readonly "db.operation.name": string;
  /** The operation followed by its key, prefix or name, such as `put config/color`. */
  readonly "db.query.text": string;
}>;

/** The W3C Trace Context headers that are stored with a job. Each is limited to 512 characters. */
export type JobTrace = {
  readonly traceparent: string;
  readonly tracestate?: string | undefined;
  /** True if the job's run should link to this trace instead of continuing it. */
  readonly isLinked?: boolean | undefined;
};

/** The message published on `rusty-boat:add` and `rusty-boat:run`. */
export type JobMessage = TracingMessage<{
  readonly "messaging.system": "rusty-boat";
  /**
   * "send" for `add` and `addMany`, "create" for `tx.add` and `repeat`, and "process" for a job
   * run.
   */
  readonly "messaging.operation.name": "send" | "create" | "process";
  readonly "messaging.operation.type": "send" | "create" | "process";
  /** The queue name. */
  readonly "messaging.destination.name": string;
  readonly "messaging.message.id"?: string;
  readonly "messaging.batch.message_count"?: number;
  readonly "rusty_boat.job.name"?: string;
  readonly "rusty_boat.job.attempt"?: number;
}> & {
  /**
   * The job's trace context. A subscriber to `rusty-boat:add` sets this field in its `start`
   * handler. The context is then included in the `rusty-boat:run` message each time the job runs.
   */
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

  /**
   * Traces `call` on this channel. The `start` event is published and `call` is invoked before this
   * method returns.
   */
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

/** Returns the `error.type` attribute for an error. `_OTHER` is OpenTelemetry's fallback value. */
const errorTypeOf = (error: unknown): string =>
  error instanceof BoatError ? error.code : error instanceof Error ? error.name : "_OTHER";

/** @internal Runs `work` in the context that a subscriber provided, if any. */
export const within = <T>(message: Message | null, work: () => T): T =>
  message?.within === undefined ? work() : message.within(work);

const calls = new Channel<CallMessage>("call");

/**
 * @internal Returns an operation's name and its key or prefix, for tracing. The names match those
 * in the CLI, such as `put`, `delete` and `list`.
 */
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
