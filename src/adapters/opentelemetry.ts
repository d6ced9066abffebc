/** Converts messages on the tracing channels (library/tracing.ts) into OpenTelemetry spans. */
import { tracingChannel } from "node:diagnostics_channel";
import {
  type Context,
  context,
  createContextKey,
  createTraceState,
  isSpanContextValid,
  ROOT_CONTEXT,
  type SpanContext,
  SpanKind,
  type SpanOptions,
  SpanStatusCode,
  trace,
} from "@opentelemetry/api";
import type { CallMessage, JobMessage, JobTrace } from "../library/tracing.ts";

type Message = (CallMessage | JobMessage) & { readonly error?: unknown };

/** Context key that is set to true while a job handler is running. */
const inJobKey = createContextKey("rusty-boat job");

/**
 * Enables OpenTelemetry tracing for all clients in this process, using the global tracer provider.
 * Spans are created for adding a job, for each run of a job, and for client calls made inside an
 * active span. Returns a function that disables tracing again.
 */
export function instrument(): () => void {
  const stops = [
    subscribe("call", startCall),
    subscribe("add", startAdd),
    subscribe("run", startRun),
  ];
  return () => {
    for (const stop of stops) stop();
  };
}

/**
 * Subscribes to a tracing channel and returns a function that unsubscribes. `start` returns a
 * context that contains the new span, or null if the message should not be traced.
 */
function subscribe<Own extends Message>(
  name: string,
  start: (message: Own) => Context | null,
): () => void {
  const contexts = new WeakMap<Own, Context>();
  const ignore = (): void => undefined;
  const subscribers = {
    start(message: Own): void {
      // If `instrument` was called more than once, an earlier subscriber has already created the
      // span.
      if (message.within !== undefined) return;
      const started = start(message);
      if (started === null) return;
      contexts.set(message, started);
      message.within = (work) => context.with(started, work);
    },
    asyncEnd(message: Own): void {
      const started = contexts.get(message);
      if (started !== undefined) endSpan(started, message);
    },
    end: ignore,
    asyncStart: ignore,
    error: ignore,
  };
  const channel = tracingChannel<Own, Own>(`rusty-boat:${name}`);
  channel.subscribe(subscribers);
  return () => void channel.unsubscribe(subscribers);
}

const startSpan = (name: string, options: SpanOptions, parent: Context): Context =>
  trace.setSpan(parent, trace.getTracer("rusty-boat").startSpan(name, options, parent));

function endSpan(started: Context, { attributes, error }: Message): void {
  const span = trace.getSpan(started)!;
  const type = attributes["error.type"];
  if (type !== undefined) {
    const message = error instanceof Error ? error.message : type;
    span.setAttribute("error.type", type).setStatus({ code: SpanStatusCode.ERROR, message });
    if (error instanceof Error) span.recordException(error);
  }
  span.end();
}

/**
 * Starts a span for a client call, but only if the active span is still recording.
 *
 * A queue worker's background requests inherit the span that was active when `Queue.work` was
 * called. Without the check, those requests would still be added to that span long after the span
 * had ended.
 */
function startCall({ attributes }: CallMessage): Context | null {
  // We cannot use `trace.getActiveSpan`. It is missing from `@opentelemetry/api` 1.1, which our
  // peer dependency range allows.
  if (trace.getSpan(context.active())?.isRecording() !== true) return null;
  const options = { kind: SpanKind.CLIENT, attributes };
  return startSpan(attributes["db.operation.name"], options, context.active());
}

function startAdd(message: JobMessage): Context {
  const options = { kind: SpanKind.PRODUCER, attributes: message.attributes };
  const started = startSpan(spanName(message), options, context.active());
  const own = trace.getSpanContext(started)!;
  // When a job handler adds a job, the new job links to the current trace instead of continuing the
  // trace. Otherwise, a job that keeps re-adding itself would produce an endless trace.
  const isLinked = started.getValue(inJobKey) === true;
  if (isSpanContextValid(own)) message.trace = { ...formatTrace(own), isLinked };
  return started;
}

function startRun(message: JobMessage): Context {
  const producer = message.trace === undefined ? null : parseTrace(message.trace);
  const root = ROOT_CONTEXT.setValue(inJobKey, true);
  const continues = producer !== null && message.trace?.isLinked !== true;
  const options = {
    kind: SpanKind.CONSUMER,
    attributes: message.attributes,
    links: producer === null ? [] : [{ context: producer }],
  };
  const parent = continues ? trace.setSpanContext(root, producer) : root;
  return startSpan(spanName(message), options, parent);
}

const spanName = ({ attributes }: JobMessage): string =>
  `${attributes["messaging.operation.name"]} ${attributes["messaging.destination.name"]}`;

const formatTrace = ({ traceId, spanId, traceFlags, traceState }: SpanContext): JobTrace => ({
  traceparent: `00-${traceId}-${spanId}-${traceFlags.toString(16).padStart(2, "0")}`,
  tracestate: traceState?.serialize() || undefined,
});

function parseTrace({ traceparent, tracestate }: JobTrace): SpanContext | null {
  const [, traceId = "", spanId = "", flags = ""] = traceparent.split("-");
  const parsed = {
    traceId,
    spanId,
    traceFlags: Number.parseInt(flags, 16),
    traceState: createTraceState(tracestate),
    isRemote: true,
  };
  return isSpanContextValid(parsed) ? parsed : null;
}
