/**
 * Tests the spans created for jobs and calls, using the OpenTelemetry SDK and a simulated cluster.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import {
  context,
  createTraceState,
  ROOT_CONTEXT,
  SpanKind,
  SpanStatusCode,
  trace,
} from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  InMemorySpanExporter,
  SimpleSpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace";
import { instrument } from "../../../src/adapters/opentelemetry.ts";
import { PermanentError, SnoozeError } from "../../../src/index.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { earlierRelease, useWarnings } from "../library/jobs/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../library/recipe-support.ts";

const t = useBench();
useWarnings();
let exporter: InMemorySpanExporter;
let stop: () => void;

beforeEach(() => {
  exporter = new InMemorySpanExporter();
  const spanProcessors = [new SimpleSpanProcessor({ exporter })];
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors }));
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  stop = instrument();
});

afterEach(() => {
  stop();
  trace.disable();
  context.disable();
});

const inSpan = <T>(name: string, work: () => Promise<T>): Promise<T> =>
  trace.getTracer("test").startActiveSpan(name, (span) => work().finally(() => span.end()));
const named = (name: string) => exporter.getFinishedSpans().filter((span) => span.name === name);

/**
 * Returns the span names from the trace's root to this span, such as "request > send q > process
 * q".
 */
function pathOf(spanContext): string {
  const span = exporter
    .getFinishedSpans()
    .find((one) => one.spanContext().spanId === spanContext.spanId)!;
  expect(span.spanContext().traceId).toBe(spanContext.traceId);
  const parent = span.parentSpanContext;
  return parent === undefined ? span.name : `${pathOf(parent)} > ${span.name}`;
}

const pathsOf = (name: string): string[] => named(name).map((span) => pathOf(span.spanContext()));

/**
 * Returns, for each job run, the path of its span followed by the paths of the spans it links to.
 */
const runs = (): string[][] =>
  named("process q").map((span) =>
    [span.spanContext(), ...span.links.map((link) => link.context)].map(pathOf),
  );
const continued = (producer: string): string[] => [`${producer} > process q`, producer];
const linked = (producer: string): string[] => ["process q", producer];

async function work(handler = (_job, _context): unknown => undefined, ms = 500): Promise<void> {
  await t.other.queue("q").work(handler, { backoffMs: 10 });
  await t.cluster.advance(ms);
}

const storedTraces = async (): Promise<unknown[]> =>
  (await t.boat.list({ prefix: "queue/q/:waiting/" })).map((entry) => entry.json().trace);

test("a request, its job and the handler's calls share one trace, and a retry links to that trace", async () => {
  const { id } = await inSpan("request", () => t.boat.queue("q").add(0));
  await work(async ({ attempt }, { tx }) => {
    await t.other.put("key", "value");
    await tx.get("key");
    if (attempt === 1) throw new RangeError("no");
  });
  expect(runs()).toEqual([continued("request > send q"), linked("request > send q")]);
  expect(pathsOf("put")).toEqual(["request > send q > process q > put", "process q > put"]);
  expect(pathsOf("list")).toEqual(["request > send q > process q > list", "process q > list"]);
  expect(pathsOf("txn")).toEqual(["request > send q > txn"]);
  const attributes = (operation: string) => ({
    "messaging.system": "rusty-boat",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": "q",
    "messaging.message.id": id,
  });
  const shown = [...named("send q"), ...named("process q"), named("put")[0]!].map((span) => [
    span.kind,
    span.status,
    span.attributes,
    span.events.map((event) => event.attributes!["exception.message"]),
  ]);
  const unset = { code: SpanStatusCode.UNSET };
  expect(shown).toEqual([
    [SpanKind.PRODUCER, unset, attributes("send"), []],
    [
      SpanKind.CONSUMER,
      { code: SpanStatusCode.ERROR, message: "no" },
      { ...attributes("process"), "rusty_boat.job.attempt": 1, "error.type": "RangeError" },
      ["no"],
    ],
    [SpanKind.CONSUMER, unset, { ...attributes("process"), "rusty_boat.job.attempt": 2 }, []],
    [
      SpanKind.CLIENT,
      unset,
      { "db.system.name": "rusty-boat", "db.operation.name": "put", "db.query.text": "put key" },
      [],
    ],
  ]);
});

test.each(
  sampled(
    [
      ["tx.add", (q) => t.boat.transact((tx) => tx.add(q, 0)), continued("request > create q")],
      [
        "tx.add in a namespace",
        (q) => t.boat.namespace("app/").transact((tx) => tx.add(q, 0)),
        continued("request > create q"),
      ],
      [
        "a priority and a group",
        (q) => q.add(0, { priority: 1, group: "g" }),
        continued("request > send q"),
      ],
      ["a delay", (q) => q.add(0, { delayMs: 1 }), linked("request > send q")],
      [
        "a fixed start time",
        (q) => q.add(0, { runAt: t.cluster.timeOfDay + 100 }),
        linked("request > send q"),
      ],
      [
        "reschedule",
        async (q) => q.reschedule((await q.add(0)).id, { delayMs: 100 }),
        linked("request > send q"),
      ],
    ],
    3,
  ),
)(
  "a job's run continues the producer's trace, or links to it if the job was deferred: %s",
  async (_, add, expected) => {
    await inSpan("request", () => add(t.boat.queue("q")));
    await work();
    expect(runs()).toEqual([expected]);
  },
);

test("`addMany` creates one span, which each job either continues or links to", async () => {
  await inSpan("request", () => t.boat.queue("q").addMany([{ data: 0 }, { data: 1, delayMs: 99 }]));
  await work();
  expect(runs()).toEqual([continued("request > send q"), linked("request > send q")]);
  expect(named("send q")[0]!.attributes["messaging.batch.message_count"]).toBe(2);
});

test("scheduled runs link to the call that last changed the schedule", async () => {
  const repeat = () => t.boat.queue("q").repeat("s", 0, { everyMs: 1000 });
  const { nextAt } = await inSpan("first start", repeat);
  expect(await inSpan("second start", repeat)).toEqual({ changed: false, nextAt });
  await work(undefined, nextAt! - t.cluster.timeOfDay + 1500);
  expect(runs()).toEqual(times(2, () => linked("first start > create q")));
});

test("a job added by another job starts a linked trace, so a chain of jobs is not one endless trace", async () => {
  const queue = t.boat.queue("q");
  await queue.add(0);
  await work(async ({ data }, { tx }) => {
    if (data === 0) tx.add(queue, 1);
    if (data === 1) await inSpan("own", () => queue.add(2));
  });
  expect(runs()).toEqual([
    continued("send q"),
    linked("send q > process q > create q"),
    linked("process q > own > send q"),
  ]);
});

test("a manual retry of a failed job starts a new trace that links to the producer", async () => {
  await t.boat.queue("q").add(0, { id: "a" });
  await work(() => Promise.reject(new PermanentError("no")));
  await t.boat.queue("q").retry("a");
  await t.cluster.advance(200);
  expect(runs()).toEqual([continued("send q"), linked("send q")]);
});

test("a job that is requeued after its worker is lost starts a new trace that links to the producer", async () => {
  await t.boat.queue("q").add(0);
  await t.boat.queue("q").work(() => gate().opened, { ttlMs: 1000 });
  await t.cluster.advance(100);
  t.cluster.pause(t.boat);
  await work(undefined, 15_000);
  expect(runs()).toEqual([linked("send q")]);
});

test("a job keeps its trace context when a worker from an earlier release retries it", async () => {
  const earlier = earlierRelease(t.boat);
  await t.boat.queue("q").add(0);
  const [entry] = (await earlier.take()).entries;
  const bytes = Buffer.from(JSON.stringify({ ...entry.json(), failures: 1 }));
  await earlier.retry({ key: entry.key, bytes }, 0);
  await work();
  expect(runs()).toEqual([linked("send q")]);
});

test("job runs and a worker's own requests are not children of the span around `work`", async () => {
  const done = gate();
  await inSpan("main", async () => {
    await t.other.queue("q").work(() => done.opened, { ttlMs: 1000 });
    await t.cluster.advance(100);
    exporter.reset();
    await context.with(ROOT_CONTEXT, () => earlierRelease(t.boat).add("a", 0));
    await t.cluster.advance(3000);
    done.open();
    await t.cluster.advance(100);
  });
  const paths = exporter.getFinishedSpans().map((span) => pathOf(span.spanContext()));
  expect(paths).toEqual(["process q", "main"]);
});

test("the span of a cancelled job records job-cancelled, even if the handler returns normally", async () => {
  await t.boat.queue("q").add(0, { id: "a" });
  await work(async (_, { signal }) => {
    await t.boat.queue("q").cancel("a");
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
  });
  const [{ status, attributes }] = named("process q");
  expect([status, attributes["error.type"]]).toEqual([
    { code: SpanStatusCode.ERROR, message: "job-cancelled" },
    "job-cancelled",
  ]);
});

test("the span of a snoozed job is not marked as an error", async () => {
  await t.boat.queue("q").add(0, { id: "a" });
  await work(() => Promise.reject(new SnoozeError({ delayMs: 60_000 })));
  expect(named("process q").map(({ status }) => status)).toEqual([{ code: SpanStatusCode.UNSET }]);
  expect(await t.boat.queue("q").get("a")).toMatchObject({ state: "delayed", attempts: 0 });
});

test("error.type is the error code for a failed `add`, and _OTHER for a thrown string", async () => {
  await t.boat.queue("q").add(0, { attempts: 1 });
  await work(() => Promise.reject("text"));
  await errorOf(t.boat.queue("other").add(0, { signal: AbortSignal.abort() }));
  const spans = [...named("send other"), ...named("process q")];
  expect(spans.map(({ attributes }) => attributes["error.type"])).toEqual(["aborted", "_OTHER"]);
});

test.each([0, 1])(
  "a job preserves the trace state and the trace flags (%d)",
  async (traceFlags) => {
    const traceId = "4bf92f3577b34da6a3ce929d0e0e4736";
    const traceState = createTraceState("vendor=7");
    const remote = { traceId, spanId: "00f067aa0ba902b7", traceFlags, traceState, isRemote: true };
    await context.with(trace.setSpanContext(ROOT_CONTEXT, remote), () => t.boat.queue("q").add(0));
    const traceparent = expect.stringMatching(
      new RegExp(`^00-${traceId}-[0-9a-f]{16}-0${traceFlags}$`),
    );
    expect(await storedTraces()).toEqual([{ traceparent, tracestate: "vendor=7" }]);
    let seen: unknown[] = [];
    await work(() => {
      const own = trace.getActiveSpan()!.spanContext();
      seen = [own.traceId, own.traceFlags, own.traceState!.serialize()];
    });
    expect(seen).toEqual([traceId, traceFlags, "vendor=7"]);
    expect(named("process q").map((span) => span.parentSpanContext!.isRemote)).toEqual(
      times(traceFlags, () => true),
    );
  },
);

test("trace context never pushes a job or a transaction over its size limit [slow]", async () => {
  const queue = t.boat.queue("q");
  await t.boat.transact((tx) => {
    for (let at = 0; at < 9999; at++) tx.delete(`${at}`);
    tx.add(queue, 0);
  });
  await queue.add("x".repeat(999_930));
  expect(await storedTraces()).toEqual(times(2, () => ({ traceparent: expect.any(String) })));
});

test("a transaction that adds a traced job is retried after a conflict and adds the job only once", async () => {
  const queue = t.boat.queue("q");
  await t.boat.namespace("app/").transact(async (tx) => {
    if ((await tx.get("key")) === null) await t.other.put("app/key", "changed");
    tx.add(queue, 0);
  });
  expect(await storedTraces()).toEqual([{ traceparent: expect.any(String) }]);
});

test.each([
  ["after it is stopped", () => stop()],
  ["without a provider", () => trace.disable()],
])(
  "the instrumentation stores no trace context and sends no extra request %s",
  async (_, prepare) => {
    prepare();
    expect(await requestsOf(() => t.boat.queue("q").add(0))).toEqual(["txn"]);
    expect(await storedTraces()).toEqual([undefined]);
    await work();
    expect(exporter.getFinishedSpans()).toEqual([]);
  },
);

test("calling `instrument` twice does not duplicate spans", async () => {
  const stopSecond = instrument();
  await t.boat.queue("q").add(0).finally(stopSecond);
  expect(exporter.getFinishedSpans().map(({ name }) => name)).toEqual(["txn", "send q"]);
});

test.each([
  [{ traceparent: "p".repeat(512), tracestate: "s".repeat(513) }, { traceparent: "p".repeat(512) }],
  [{ traceparent: "p".repeat(513) }, undefined],
  [null, undefined],
])(
  "oversized trace context from a subscriber is dropped, and an invalid one starts a new trace: %#",
  async (given, stored) => {
    const subscribers = { start: (message) => Object.assign(message, { trace: given }) };
    const channel = tracingChannel("rusty-boat:add");
    channel.subscribe(subscribers as never);
    await t.boat
      .queue("q")
      .add(0)
      .finally(() => channel.unsubscribe(subscribers as never));
    expect(await storedTraces()).toEqual([stored]);
    await work();
    expect(runs()).toEqual([["process q"]]);
  },
);

test("a job added with a named key has trace context, and exceeding the quota still fails with store-full", async () => {
  const secret = await t.boat.createKey("app", { write: "app/", quotaBytes: 200_000 });
  const queue = (await t.cluster.connect({ secret })).queue("app/q");
  await queue.add(0);
  const [entry] = await t.boat.list({ prefix: "queue/app/q/:waiting/" });
  expect(entry!.json().trace).toEqual({ traceparent: expect.any(String) });
  expect((await errorOf(queue.add("x".repeat(900_000)))).code).toBe("store-full");
});
