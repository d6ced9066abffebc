/** Tests the trace context that a job carries from `add` to its handler. */
import { beforeEach, expect, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { runMessage, traceAdd, withTrace } from "../../../../src/library/queue/job-tracing.ts";
import { committed, entry, job, keys, readable, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
beforeEach(() => {
  s.replies.txn = (change) => committed(...change.do.map(() => ({ entries: [1] })));
});

const attributes = (operation: string) => ({
  "messaging.system": "rusty-boat",
  "messaging.operation.name": operation,
  "messaging.operation.type": operation,
  "messaging.destination.name": "q",
});
const trace = { traceparent: "p".repeat(512), tracestate: "s" };
const linked = { ...trace, isLinked: true };

test.each([
  [{}, undefined],
  [{ trace }, trace],
  [{ trace: linked }, linked],
  [{ trace, expiries: 1 }, linked],
  [{ trace, failures: 1 }, linked],
  [{ trace: { traceparent: "p".repeat(513) } }, undefined],
  [{ trace: { traceparent: "p", tracestate: [], isLinked: 1 } }, { traceparent: "p" }],
])(
  "only a job's first run continues its trace, and invalid trace context is dropped (case %#)",
  (fields, expected) => {
    expect(runMessage(keys, { ...job, ...fields })).toEqual({
      attributes: {
        ...attributes("process"),
        "messaging.message.id": "a",
        "rusty_boat.job.attempt": fields.failures ? 2 : 1,
      },
      trace: expected,
    });
  },
);

test.each([
  [{}, {}],
  [{ id: "a" }, { "messaging.message.id": "a" }],
  [{ count: 2 }, { "messaging.batch.message_count": 2 }],
])(
  "a subscriber sees the attributes of an add with %j, and can attach trace context",
  async (fields, expected) => {
    const [channel, seen] = [tracingChannel("rusty-boat:add"), []];
    const subscribers = {
      start: (message) => seen.push(Object.assign(message, { trace }).attributes),
    };
    channel.subscribe(subscribers);
    const given = await traceAdd(
      { keys, operation: "send", ...fields },
      async (one) => one,
    ).finally(() => channel.unsubscribe(subscribers));
    expect(given).toEqual(trace);
    expect(seen).toStrictEqual([{ ...attributes("send"), ...expected }]);
  },
);

test.each([
  [{ value: entry("").bytes, delayMs: 0 }, trace],
  [{ value: job, delayMs: 1 }, linked],
  [{ value: job }, linked],
  [{}, undefined],
])(
  "a job that is not due immediately links to its trace instead of continuing it (case %#)",
  (step, expected) => {
    const traced = withTrace(step, trace);
    expect(readable(traced[Object.getOwnPropertySymbols(traced)[0]])).toEqual(
      expected && { ...job, trace: expected },
    );
  },
);
