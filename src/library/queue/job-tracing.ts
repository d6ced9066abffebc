/**
 * Publishes a message on a tracing channel whenever a job is added or run. A subscriber can attach
 * a trace context. That context is stored in the job's or schedule's record.
 */
import { encodeUtf8 } from "../../base/bytes.ts";
import { Channel, type JobMessage, type JobTrace, within } from "../tracing.ts";
import { type AnyTxnStep, withTracedValue } from "../transaction.ts";
import { type JobRecord, nameOf, type QueueKeys } from "./jobs.ts";

type Attributes = JobMessage["attributes"];
type Operation = Attributes["messaging.operation.name"];

const adds = new Channel<JobMessage>("add");

/** @internal */
export const runs = new Channel<JobMessage>("run");

const headerLengthMax = 512;
const decoder = new TextDecoder();

const isHeader = (text: unknown): text is string =>
  typeof text === "string" && text.length <= headerLengthMax;

/**
 * Returns a sanitized copy of a trace context, or undefined if the context is invalid. The context
 * comes from a tracing subscriber or another application and cannot be trusted.
 */
function readTrace(trace: JobTrace | undefined, isLinked: boolean): JobTrace | undefined {
  if (!isHeader(trace?.traceparent)) return undefined;
  return {
    traceparent: trace.traceparent,
    tracestate: isHeader(trace.tracestate) ? trace.tracestate : undefined,
    isLinked: isLinked || trace.isLinked === true || undefined,
  };
}

const attributesOf = (
  keys: QueueKeys,
  operation: Operation,
  name: string | undefined,
): Attributes => ({
  "messaging.system": "rusty-boat",
  "messaging.operation.name": operation,
  "messaging.operation.type": operation,
  "messaging.destination.name": keys.name,
  ...(name === undefined ? {} : { "rusty_boat.job.name": name }),
});

/**
 * @internal Describes what is being added: one job if `id` is set, several jobs if `count` is set,
 * and otherwise a schedule.
 */
export type Addition = {
  readonly keys: QueueKeys;
  readonly operation: "send" | "create";
  readonly id?: string;
  readonly name?: string | undefined;
  readonly count?: number;
};

/**
 * @internal Runs `add`, a callback that adds jobs or a schedule, and reports the operation on the
 * tracing channel. This function calls `add` synchronously with the trace context that the
 * channel's subscriber provides.
 */
export function traceAdd<T>(
  { keys, operation, id, name, count }: Addition,
  add: (trace: JobTrace | undefined) => Promise<T>,
): Promise<T> {
  if (!adds.hasSubscribers) return add(undefined);
  const message: JobMessage = {
    attributes: {
      ...attributesOf(keys, operation, name),
      ...(id === undefined ? {} : { "messaging.message.id": id }),
      ...(count === undefined ? {} : { "messaging.batch.message_count": count }),
    },
  };
  return adds.publish(message, () => within(message, () => add(readTrace(message.trace, false))));
}

/**
 * @internal Adds a trace context to the job or schedule record that `step` writes. A job that is
 * due immediately will continue the trace when it runs. Any other job will only link to the trace.
 */
export function withTrace(step: AnyTxnStep, trace: JobTrace | undefined): AnyTxnStep {
  if (trace === undefined || !("value" in step)) return step;
  const json =
    step.value instanceof Uint8Array ? decoder.decode(step.value) : JSON.stringify(step.value);
  const isPrompt = "delayMs" in step && step.delayMs === 0;
  const field = `"trace":${JSON.stringify(readTrace(trace, !isPrompt))}`;
  const value = encodeUtf8(`${json.slice(0, -1)},${field}}`);
  return withTracedValue(step, value);
}

/**
 * @internal Builds the tracing message for a job run. The first run continues the producer's trace,
 * while later runs only link to it. A job is considered to have run before if it has ever failed or
 * lost its lease.
 */
export const runMessage = (keys: QueueKeys, record: JobRecord): JobMessage => ({
  attributes: {
    ...attributesOf(keys, "process", nameOf(record)),
    "messaging.message.id": record.id,
    "rusty_boat.job.attempt": record.failures + 1,
  },
  trace: readTrace(record.trace, record.failures + record.expiries > 0),
});
