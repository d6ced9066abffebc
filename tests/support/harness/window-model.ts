/** A call window in front of a model of a cluster: one queue with a service time, and a latency. */

import { createCall } from "../../../src/client/call.ts";
import { explainWait, waitOf } from "../../../src/client/window/backlog.ts";
import { CallWindow } from "../../../src/client/window/call-window.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { SimClock } from "../../../src/simulator/clock.ts";

export const isProbe = ({ kind }) => kind === "noop" || kind === "list";

/** Every key has the same value, or none. */
function answerTo({ kind }, value: Uint8Array | undefined) {
  const replies = {
    list: { kind: "listed", revision: 7, items: value ? [{ value }] : [] },
    get: value ? { kind: "found", value } : { kind: "absent" },
  };
  return { kind: "committed", reply: replies[kind] ?? { kind: "range-deleted", revision: 7 } };
}

const timeout = { kind: "unknown", reason: "deadline", requestId: null };

export function play(settings) {
  const clock = new SimClock();
  const cluster = {
    latencyMs: 2,
    workMs: 0,
    ignores: () => false,
    ...settings,
  };
  const sent = [];
  let busyUntil = 0;
  const deliveryListeners = new Set();
  const onDelivered = () => {
    for (const listener of deliveryListeners) listener();
  };
  const host = {
    clock,
    get now() {
      return clock.now();
    },
    store: null,
    unixMs: clock.unixMs,
    level: 9,
    replyBytesMax: 64 << 20,
    heapBytesMax: () => cluster.heapBytesMax,
    containerMemoryBytes: () => cluster.containerMemoryBytes ?? null,
    deliveryListeners,
    totalBlockedMs: () => 0,
    explainTimeout: () => ({ kind: "no-answer", stage: "sent" }),
    report: () => [],
    send(request, onResult) {
      const { extendDeadline } = request;
      const { operation } = request.spec;
      request.state = "sent";
      const now = clock.now();
      if (request.link?.kind === "write") request.link.request = request;
      sent.push({ ...request, operation, at: now, queueMs: Math.max(0, busyUntil - now) });
      busyUntil = Math.max(busyUntil, now) + (isProbe(operation) ? 0 : cluster.workMs);
      const answerAt = cluster.ignores(operation)
        ? Infinity
        : Math.ceil(busyUntil + cluster.latencyMs);
      const waitUntil = (deadline) =>
        clock.scheduleAt(Math.min(answerAt, deadline), () => {
          const isAnswered = answerAt <= deadline;
          if (!isAnswered && extendDeadline?.(deadline, request) > deadline)
            return waitUntil(extendDeadline(deadline, request));
          Object.assign(request, {
            state: "completed",
            result: isAnswered ? answerTo(operation, cluster.value) : timeout,
          });
          onResult(request.result, request);
          clock.defer(onDelivered);
        });
      waitUntil(request.deadline);
    },
  };
  const window = new CallWindow(host);
  let openCount = 0;
  function call(operation, timeoutMs?, signal?) {
    const madeAt = clock.now();
    const made = {};
    openCount += 1;
    made.record = createCall(operation, madeAt + (timeoutMs ?? 5000));
    Object.assign(made.record, {
      timeout: timeoutMs === undefined ? "default" : "fixed",
      timeoutMs,
      signal,
    });
    window.submit(made.record, ({ kind }, record) => {
      openCount -= 1;
      Object.assign(made, { kind, text: explainWait(waitOf(record)), ms: clock.now() - madeAt });
    });
    return made;
  }
  const burst = (count, operation, timeoutMs?, signal?) =>
    Array.from({ length: count }, () => call(operation, timeoutMs, signal));
  function finish() {
    while (openCount > 0) clock.runNext();
  }
  /** Lets the window measure the latency on an idle cluster. */
  function warmUp() {
    const { workMs } = cluster;
    cluster.workMs = 0;
    const [put, get] = [putOperation("k", new Uint8Array(1)), getOperation("other")];
    for (const operation of [put, put, get, get]) finish(call(operation));
    cluster.workMs = workMs;
  }
  return { clock, cluster, host, window, sent, call, burst, finish, warmUp };
}
