/**
 * Publishes each call on the tracing channel `rusty-boat:call` of node:diagnostics_channel, with the attribute names of
 * OpenTelemetry.
 */
import { tracingChannel } from "node:diagnostics_channel";
import type { Operation } from "../store/operations/command.ts";
import { decodeKey } from "./entry.ts";
import { BoatError } from "./errors.ts";

/** The message of a call. The runtime adds `result` or `error`. */
export type CallMessage = {
  readonly attributes: {
    readonly "db.system.name": "rusty-boat";
    /** The operation: `put`, `incr`, `lease-grant`. */
    readonly "db.operation.name": string;
    /** The operation and the key, prefix or name: `put config/color`. */
    readonly "db.query.text": string;
    /** The code of the error, if the call has failed. */
    "error.type"?: string;
  };
};

const channel = tracingChannel<CallMessage>("rusty-boat:call");

/** @internal The names of the command line: `put`, `delete`, `list`. */
export const describeOperation = (operation: Operation) => ({
  name: operation.kind.replace(/-range$/, ""),
  subject: decodeKey(
    "key" in operation ? operation.key : "prefix" in operation ? operation.prefix : "",
  ),
});

/** @internal */
export const isTraced = (): boolean => {
  const { start, asyncEnd, error } = channel;
  return start.hasSubscribers || asyncEnd.hasSubscribers || error.hasSubscribers;
};

/** @internal */
export function traced<T>(name: string, subject: string, call: () => Promise<T>): Promise<T> {
  const message: CallMessage = {
    attributes: {
      "db.system.name": "rusty-boat",
      "db.operation.name": name,
      "db.query.text": `${name} ${subject}`.trimEnd(),
    },
  };
  const described = async (): Promise<T> => {
    try {
      return await call();
    } catch (error) {
      message.attributes["error.type"] = error instanceof BoatError ? error.code : `${error}`;
      throw error;
    }
  };
  return channel.tracePromise(described, message);
}
