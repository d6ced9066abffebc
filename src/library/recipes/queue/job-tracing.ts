/**
 * Publishes new jobs and their runs on tracing channels. From feature level 4 on, the record of a
 * job or a schedule keeps the trace that a subscriber has given it.
 */
import { encodeUtf8 } from "../../../base/bytes.ts";
import { Channel, type JobMessage, type JobTrace, within } from "../../tracing.ts";
import { type AnyTxnStep, withTracedValue } from "../../transaction.ts";
import { type JobRecord, needsLevel4, type QueueKeys } from "./jobs.ts";

type Attributes = JobMessage["attributes"];
type Operation = Attributes["messaging.operation.name"];

const adds = new Channel<JobMessage>("add");

/** @internal */
export const runs = new Channel<JobMessage>("run");

const headerLengthMax = 512;
const decoder = new TextDecoder();

const isHeader = (text: unknown): text is string =>
  typeof text === "string" && text.length <= headerLengthMax;

/** A subscriber or another program has written the value. */
function readTrace(trace: JobTrace | undefined, isLinked: boolean): JobTrace | undefined {
  if (!isHeader(trace?.traceparent)) return undefined;
  return {
    traceparent: trace.traceparent,
    tracestate: isHeader(trace.tracestate) ? trace.tracestate : undefined,
    isLinked: isLinked || trace.isLinked === true || undefined,
  };
}

const attributesOf = (keys: QueueKeys, operation: Operation): Attributes => ({
  "messaging.system": "rusty-boat",
  "messaging.operation.name": operation,
  "messaging.operation.type": operation,
  "messaging.destination.name": keys.name,
});

/** @internal With `id`, one job is added; with `count`, several jobs; with neither, a schedule. */
export type Addition = {
  readonly keys: QueueKeys;
  readonly operation: "send" | "create";
  readonly id?: string;
  readonly count?: number;
};

/** @internal Calls `add` synchronously. */
export function traceAdd<T>(
  { keys, operation, id, count }: Addition,
  add: (trace: JobTrace | undefined) => Promise<T>,
): Promise<T> {
  if (!adds.hasSubscribers) return add(undefined);
  const message: JobMessage = {
    attributes: {
      ...attributesOf(keys, operation),
      ...(id === undefined ? {} : { "messaging.message.id": id }),
      ...(count === undefined ? {} : { "messaging.batch.message_count": count }),
    },
  };
  return adds.publish(message, () => within(message, () => add(readTrace(message.trace, false))));
}

/** @internal The step writes the record of a job or a schedule. A job that must wait is linked. */
export function withTrace(
  keys: QueueKeys,
  step: AnyTxnStep,
  trace: JobTrace | undefined,
): AnyTxnStep {
  if (trace === undefined || !("value" in step)) return step;
  const json =
    step.value instanceof Uint8Array ? decoder.decode(step.value) : JSON.stringify(step.value);
  const isPrompt = "delayMs" in step && step.delayMs === 0;
  const field = `"trace":${JSON.stringify(readTrace(trace, !isPrompt))}`;
  const value = encodeUtf8(`${json.slice(0, -1)},${field}}`);
  return withTracedValue(step, { value, guard: needsLevel4(keys) });
}

/** @internal Only the first run continues the trace, also if workers of 0.3.0 made the earlier runs. */
export const runMessage = (keys: QueueKeys, record: JobRecord): JobMessage => ({
  attributes: {
    ...attributesOf(keys, "process"),
    "messaging.message.id": record.id,
    "rusty_boat.job.attempt": record.failures + 1,
  },
  trace: readTrace(record.trace, record.failures + record.expiries > 0),
});
