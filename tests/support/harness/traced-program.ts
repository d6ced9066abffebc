/**
 * A sample application for tracing tests. Its arguments are `ROLE NODE SECRET_FILE`. The "producer"
 * role adds a job, and any other role runs that job, which fails once and then succeeds. The
 * program prints its spans in the order in which they ended.
 */
import { context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  InMemorySpanExporter,
  SimpleSpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace";
import { instrument } from "../../../src/adapters/opentelemetry.ts";
import { connect } from "../../../src/index.ts";

const [role, nodes, secretFile] = process.argv.slice(2);
const exporter = new InMemorySpanExporter();
const spanProcessors = [new SimpleSpanProcessor({ exporter })];
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors }));
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
instrument();

const boat = await connect({ nodes, secretFile });
const queue = boat.queue("traced");
if (role === "producer") {
  await trace
    .getTracer("test")
    .startActiveSpan("request", (span) => queue.add(0).finally(() => span.end()));
} else {
  const handler = async ({ attempt }): Promise<void> => {
    await boat.put("traced", "");
    if (attempt === 1) throw new Error("the first attempt fails");
  };
  await new Promise((onCompleted) => void queue.work(handler, { backoffMs: 0, onCompleted }));
}
await boat.dispose();

const spans = exporter.getFinishedSpans().map((span) => ({
  name: span.name,
  trace: span.spanContext().traceId,
  id: span.spanContext().spanId,
  parent: span.parentSpanContext?.spanId ?? null,
  links: span.links.map(({ context: { traceId, spanId } }) => `${traceId} ${spanId}`),
}));
process.stdout.write(JSON.stringify(spans));
