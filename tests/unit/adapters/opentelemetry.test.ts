/** The spans of jobs and calls, with the SDK of OpenTelemetry and a simulated cluster. */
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
import { featureLevel } from "../../../src/base/ids.ts";
import { PermanentError } from "../../../src/index.ts";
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

/** "request > send q > process q": the names from the root of its trace to a span. */
function pathOf(spanContext): string {
  const span = exporter
    .getFinishedSpans()
    .find((one) => one.spanContext().spanId === spanContext.spanId)!;
  expect(span.spanContext().traceId).toBe(spanContext.traceId);
  const parent = span.parentSpanContext;
  return parent === undefined ? span.name : `${pathOf(parent)} > ${span.name}`;
}

const pathsOf = (name: string): string[] => named(name).map((span) => pathOf(span.spanContext()));

/** For each run: its path, and those of its links. */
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

test("a request, its job and the calls of the handler are one trace, and a retry links to it", async () => {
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

test.each([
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
  ["a moment", (q) => q.add(0, { runAt: t.cluster.timeOfDay + 100 }), linked("request > send q")],
  [
    "reschedule",
    async (q) => q.reschedule((await q.add(0)).id, { delayMs: 100 }),
    linked("request > send q"),
  ],
])("the run of a job with %s", async (_, add, expected) => {
  await inSpan("request", () => add(t.boat.queue("q")));
  await work();
  expect(runs()).toEqual([expected]);
});

test("`addMany` has one span, which each job continues or links to", async () => {
  await inSpan("request", () => t.boat.queue("q").addMany([{ data: 0 }, { data: 1, delayMs: 99 }]));
  await work();
  expect(runs()).toEqual([continued("request > send q"), linked("request > send q")]);
  expect(named("send q")[0]!.attributes["messaging.batch.message_count"]).toBe(2);
});

test("the runs of a schedule link to the call that has changed it", async () => {
  const repeat = () => t.boat.queue("q").repeat("s", 0, { everyMs: 1000 });
  const { nextAt } = await inSpan("first start", repeat);
  expect(await inSpan("second start", repeat)).toEqual({ changed: false, nextAt });
  await work(undefined, nextAt! - t.cluster.timeOfDay + 1500);
  expect(runs()).toEqual(times(2, () => linked("first start > create q")));
});

test("jobs of jobs link, so a chain is no endless trace", async () => {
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

test("a failed job that is retried by hand links", async () => {
  await t.boat.queue("q").add(0, { id: "a" });
  await work(() => Promise.reject(new PermanentError("no")));
  await t.boat.queue("q").retry("a");
  await t.cluster.advance(200);
  expect(runs()).toEqual([continued("send q"), linked("send q")]);
});

test("a job that returns after its worker was killed links", async () => {
  await t.boat.queue("q").add(0);
  await t.boat.queue("q").work(() => gate().opened, { ttlMs: 1000 });
  await t.cluster.advance(100);
  t.cluster.pause(t.boat);
  await work(undefined, 15_000);
  expect(runs()).toEqual([linked("send q")]);
});

test("workers of earlier releases keep the trace of a job", async () => {
  const earlier = earlierRelease(t.boat);
  await t.boat.queue("q").add(0);
  const [entry] = (await earlier.take()).entries;
  const bytes = Buffer.from(JSON.stringify({ ...entry.json(), failures: 1 }));
  await earlier.retry({ key: entry.key, bytes }, 0);
  await work();
  expect(runs()).toEqual([linked("send q")]);
});

test("neither runs nor the requests of a worker descend from the span around `work`", async () => {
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

test("a run whose job is cancelled has that error, also if its handler returns", async () => {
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

test("a failed `add` has the code of its error, and a thrown text has no type", async () => {
  await t.boat.queue("q").add(0, { attempts: 1 });
  await work(() => Promise.reject("text"));
  await errorOf(t.boat.queue("other").add(0, { signal: AbortSignal.abort() }));
  const spans = [...named("send other"), ...named("process q")];
  expect(spans.map(({ attributes }) => attributes["error.type"])).toEqual(["aborted", "_OTHER"]);
});

test.each([0, 1])("the job keeps the flags %d and the state of the trace", async (traceFlags) => {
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
});

test("below feature level 4, jobs are added without their traces, after one refused request", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(featureLevel(3)) });
  const queue = t.boat.queue("q");
  expect(await requestsOf(() => queue.add(0))).toEqual(["txn", "txn"]);
  expect(await requestsOf(() => queue.add(1))).toEqual(["txn"]);
  await t.other.transact((tx) => tx.add(queue, 2));
  expect(await storedTraces()).toEqual([undefined, undefined, undefined]);
  await work();
  expect(runs()).toEqual(times(3, () => ["process q"]));
});

test("a trace makes no job and no transaction too large", async () => {
  const queue = t.boat.queue("q");
  await t.boat.transact((tx) => {
    for (let at = 0; at < 9999; at++) tx.delete(`${at}`);
    tx.add(queue, 0);
  });
  await queue.add("x".repeat(999_930));
  expect(await storedTraces()).toEqual([undefined, { traceparent: expect.any(String) }]);
});

test("a transaction with a traced job runs again after a conflict, and adds it once", async () => {
  const queue = t.boat.queue("q");
  await t.boat.namespace("app/").transact(async (tx) => {
    if ((await tx.get("key")) === null) await t.other.put("app/key", "changed");
    tx.add(queue, 0);
  });
  expect(await storedTraces()).toEqual([{ traceparent: expect.any(String) }]);
});

test.each([
  ["after its end", () => stop()],
  ["without a provider", () => trace.disable()],
])("%s, a job has no trace, and takes one request", async (_, prepare) => {
  prepare();
  expect(await requestsOf(() => t.boat.queue("q").add(0))).toEqual(["txn"]);
  expect(await storedTraces()).toEqual([undefined]);
  await work();
  expect(exporter.getFinishedSpans()).toEqual([]);
});

test("a second `instrument` makes no further spans", async () => {
  const stopSecond = instrument();
  await t.boat.queue("q").add(0).finally(stopSecond);
  expect(exporter.getFinishedSpans().map(({ name }) => name)).toEqual(["txn", "send q"]);
});

test.each([
  [{ traceparent: "p".repeat(512), tracestate: "s".repeat(513) }, { traceparent: "p".repeat(512) }],
  [{ traceparent: "p".repeat(513) }, undefined],
  [null, undefined],
])(
  "a subscriber's trace is limited, and a malformed one gives a new trace: %#",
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

test("under a named key, a job has its trace; in a full store, the error stays", async () => {
  const secret = await t.boat.createKey("app", { write: "app/", quotaBytes: 200_000 });
  const queue = (await t.cluster.connect({ secret })).queue("app/q");
  await queue.add(0);
  const [entry] = await t.boat.list({ prefix: "queue/app/q/:waiting/" });
  expect(entry!.json().trace).toEqual({ traceparent: expect.any(String) });
  expect((await errorOf(queue.add("x".repeat(900_000)))).code).toBe("store-full");
});
