/** Checks the size and the timeouts of the window against a model of a cluster. */
import { expect, test } from "bun:test";
import { backlogLimits } from "../../../../src/client/window/backlog.ts";
import { getOperation, putOperation } from "../../../../src/operations/command.ts";
import { sampled } from "../../../support/harness/sweep.ts";
import { isProbe, play } from "../../../support/harness/window-model.ts";

const put = putOperation("k", new Uint8Array(1));
const largePut = putOperation("k", new Uint8Array(1 << 20));
const get = getOperation("other");
const scanOf = (prefix) => ({ kind: "count", prefix, from: "", to: "", revision: 0 });
const scan = scanOf("row/");

const kindsOf = (calls) => [...new Set(calls.map(({ kind }) => kind))];
const longestQueueMs = (sent) => Math.max(...sent.map(({ queueMs }) => queueMs));

const loads = [
  ["puts", put, 4],
  ["large puts", largePut, 50],
  ["cheap scans", scan, 4],
  ["expensive scans", scan, 80],
  ["gets of large values", get, 4],
];
const situations = [
  ["a quick cluster", 2, 2],
  ["a slow cluster", 300, 300],
  ["a cluster that becomes slow", 2, 300],
  ["a cluster that becomes quick", 150, 2],
];

for (const [load, operation, workMs] of loads)
  test.each(situations)(
    `a burst of ${load} keeps %s busy, with a short queue`,
    (_, before, after) => {
      const { clock, cluster, sent, burst, finish, warmUp } = play({ workMs, latencyMs: before });
      warmUp();
      const totalMs = workMs > 50 ? 200_000 : 50_000;
      const calls = burst(totalMs / workMs, operation);
      clock.after(1000, () => (cluster.latencyMs = after));
      finish();
      expect(kindsOf(calls)).toEqual(["committed"]);
      expect(calls.at(-1).ms).toBeLessThan(1.1 * totalMs);
      expect(longestQueueMs(sent.slice(-sent.length / 10))).toBeLessThan(200 + 4 * after);
    },
  );

test("a client that has measured nothing soon finds out that the cluster is far away", () => {
  const { burst, finish } = play({ latencyMs: 100 });
  const calls = burst(3000, scan);
  finish();
  expect(calls.at(-1).ms).toBeLessThanOrEqual(700);
});

test.each([1500, 3000])(
  "a burst keeps its pace if each answer suddenly takes %i ms",
  (latencyMs) => {
    const { cluster, burst, finish, warmUp } = play();
    warmUp();
    cluster.latencyMs = latencyMs;
    const calls = burst(8000, put);
    finish();
    expect(kindsOf(calls)).toEqual(["committed"]);
    expect(calls.at(-1).ms).toBeLessThan(14 * latencyMs);
  },
);

test("a steady burst is not interrupted again and again to measure the latency", () => {
  const { sent, burst, finish, warmUp } = play({ workMs: 20 });
  finish(warmUp(), burst(1500, scan));
  expect(sent.filter(({ operation }) => isProbe(operation)).length).toBeLessThan(3);
});

test("a burst of reads never writes to measure the latency", () => {
  const { sent, burst, finish } = play({ workMs: 20 });
  finish(burst(500, scan));
  expect(kindsOf(sent.map(({ operation }) => operation))).toEqual(["count", "list"]);
});

test("a thousand small writes leave at once, even some time after an expensive burst", () => {
  const { clock, window, burst, finish } = play({ workMs: 50 });
  finish(burst(300, scan));
  clock.advance(1000);
  burst(1000, put);
  expect(window.hasBacklog).toBe(false);
  burst(1, put);
  expect(window.hasBacklog).toBe(true);
});

test("a stall that delays several calls at once counts as one slow answer", () => {
  const { cluster, window, burst, finish, warmUp } = play();
  warmUp();
  cluster.latencyMs = 300;
  finish(burst(3, put));
  burst(200, scan);
  expect(window.hasBacklog).toBe(true);
});

test("one slow answer does not widen the window, but several do", () => {
  const fitting = [1, 3].map((slowCount) => {
    const { cluster, sent, call, burst, finish, warmUp } = play();
    warmUp();
    cluster.latencyMs = 300;
    for (let count = 0; count < slowCount; count++) finish(call(put));
    sent.length = 0;
    burst(2000, scan);
    return sent.length;
  });
  expect(fitting[1]).toBeGreaterThan(5 * fitting[0]);
});

test.each([put, largePut, get])("a get passes a burst (%#)", (operation) => {
  const { clock, call, burst, finish } = play({ workMs: operation === largePut ? 15 : 1 });
  burst(operation === largePut ? 1000 : 15_000, operation);
  clock.advance(8000);
  const visit = call(get);
  finish();
  expect(visit.ms).toBeLessThan(300);
});

test("if writes get no answer, the waiting ones fail unsent, even though gets succeed", () => {
  const { clock, cluster, sent, call, burst, finish } = play({ workMs: 10 });
  const calls = burst(1000, largePut);
  clock.advance(7000);
  cluster.ignores = ({ kind }) => kind !== "get";
  for (let at = 0; at < 60; at++) clock.advance(100, call(get));
  finish();
  expect(calls.at(-1)).toMatchObject({ kind: "rejected", text: "" });
  expect(calls.at(-1).ms).toBeWithin(11_000, 12_300);
  expect(sent.filter(({ at, operation }) => at > 7500 && operation === largePut)).toEqual([]);
});

test("waiting calls fail in an outage even if the calls in flight have longer timeouts", () => {
  const { clock, call, burst, finish } = play({ ignores: () => true });
  burst(1000, put, 60_000);
  const first = call(put);
  clock.advance(2000);
  const second = call(put);
  finish();
  expect([first, second]).toMatchObject(Array(2).fill({ kind: "rejected", ms: 5000 }));
});

test("a call that the cluster ignores times out, and the burst behind it continues", () => {
  const { call, burst, finish } = play({
    workMs: 10,
    latencyMs: 300,
    ignores: (one) => one === get,
  });
  const ignored = call(get);
  const calls = burst(1000, largePut);
  finish();
  expect(ignored.ms).toBeWithin(5000, 6000);
  expect(kindsOf(calls)).toEqual(["committed"]);
});

test("a call's own short timeout does not fail the burst beside it, and reports no wait", () => {
  const { clock, call, burst, finish } = play({ latencyMs: 3300 });
  clock.after(6601, () => call(get, 3000));
  const short = call(get, 3000);
  const calls = burst(3500, put);
  finish();
  expect([short.text, kindsOf(calls)]).toEqual(["", ["committed"]]);
});

test("the clock of a place starts again when a call ahead of it is answered", () => {
  const { clock, window, burst } = play({ workMs: 1000, latencyMs: 0 });
  burst(10, put);
  const extensionMs = window.trackExtension();
  clock.advance(7500);
  expect(extensionMs()).toBe(7000);
  clock.advance(7500);
  expect(extensionMs()).toBeWithin(7000, 10_001);
});

test("a fixed timeout includes the wait, whether or not the call has been sent", () => {
  const { burst, finish } = play({ workMs: 10 });
  const calls = burst(500, scan, 2000);
  finish();
  expect(kindsOf(calls)).toEqual(["committed", "unknown", "rejected"]);
  for (const { ms, text } of calls.filter(({ kind }) => kind !== "committed"))
    expect([ms, text]).toEqual([
      2000,
      "; the call waited for 2 s behind this client's other calls, which counts toward the time limit that you have set",
    ]);
});

test("beyond the memory limit, new calls keep their deadlines until there is space again", () => {
  const { burst, finish } = play({ workMs: 10 });
  for (let round = 0; round < 2; round++) {
    const calls = burst(1100, largePut);
    finish();
    expect(kindsOf(calls.slice(0, 1024))).toEqual(["committed"]);
    expect(calls.at(-1)).toMatchObject({ kind: "rejected", ms: 5000 });
    expect(calls.at(-1).text).toContain("more than the limit of 1");
  }
});

test.each([
  [undefined, false],
  [40 << 20, true],
])("with a heap of %p bytes, a lasting overload sheds new calls: %p", (heapBytesMax, sheds) => {
  const { clock, burst, finish } = play({ workMs: 2, heapBytesMax });
  const first = burst(8000, put);
  clock.advance(4900);
  const early = burst(10, put);
  clock.advance(200);
  const late = burst(10, put);
  finish();
  expect(kindsOf([...first, ...early])).toEqual(["committed"]);
  const shed = { kind: "rejected", ms: 5000, text: expect.stringContaining("limit of 10") };
  expect(late[0]).toMatchObject(sheds ? shed : { kind: "committed" });
});

test.each([
  ["small calls", { containerMemoryBytes: 8 << 20 }, put, 3000, "limit of 2 MiB"],
  ["a larger container", { containerMemoryBytes: 144 << 20 }, put, 22_000, "limit of 36 MiB"],
  ["small calls that fit", { containerMemoryBytes: 256 << 20 }, put, 22_000, null],
  ["an import of large values", { containerMemoryBytes: 512 << 20 }, largePut, 250, null],
  ["values without a container", {}, largePut, 1000, null],
  ["a heap limit", { containerMemoryBytes: 8 << 20, heapBytesMax: 1 << 30 }, put, 3000, null],
])("a container's limit replaces a missing heap limit: %s", (_, limits, call, count, text) => {
  const { clock, burst, finish } = play({ workMs: call === put ? 10 : 100, ...limits });
  const first = burst(count, call);
  clock.advance(5100);
  const [late] = burst(1, call);
  finish();
  expect(kindsOf(first)).toEqual(["committed"]);
  const shed = { kind: "rejected", ms: 5000, text: expect.stringContaining(text ?? "") };
  expect(late).toMatchObject(text === null ? { kind: "committed" } : shed);
});

test("a blocked event loop does not make a backlog count as lasting", () => {
  const { clock, host, burst, finish } = play({ workMs: 2, heapBytesMax: 40 << 20 });
  burst(8000, put);
  clock.advance(5100);
  host.totalBlockedMs = () => 1000;
  const late = burst(10, put);
  finish();
  expect(kindsOf(late)).toEqual(["committed"]);
});

test("a lasting overload sheds the calls that have waited for minutes, and serves the others", () => {
  const { clock, burst, finish } = play({ workMs: 500 });
  const calls = [];
  for (let second = 0; second < 600; second++) clock.advance(1000, calls.push(...burst(6, scan)));
  finish();
  const failed = calls.filter(({ kind }) => kind !== "committed");
  expect(kindsOf(failed)).toEqual(["rejected"]);
  expect(calls.length - failed.length).toBeGreaterThan(0.95 * 2 * 900);
  for (const { ms, text } of failed) {
    expect(ms).toBe(backlogLimits.waitMsMax);
    expect(text).toEndWith("the limit is 5 minutes");
  }
});

test.each(["lost", "expired", "released"])(
  "a guard that is %s, and the writes that are waiting",
  (how) => {
    const { clock, window, call, burst, finish } = play({ workMs: 10 });
    const guard = { validUntil: 500 };
    window.addGuard(guard);
    window.addGuard({ validUntil: 60_000 });
    guard.validUntil = how === "expired" ? 1000 : 3000;
    const calls = burst(1000, largePut);
    const reads = burst(700, scan);
    clock.advance(1500);
    if (how !== "expired") window.removeGuard(guard, how);
    const later = call(put);
    if (how !== "expired") window.removeGuard(guard, "lost");
    finish();
    expect(kindsOf([calls[20], ...reads, later])).toEqual(["committed"]);
    const lost = {
      kind: "rejected",
      ms: 5000,
      text: expect.stringContaining("lost a lock or job"),
    };
    expect(calls.at(-1)).toMatchObject(how === "released" ? { kind: "committed" } : lost);
  },
);

test("writes that are made before the holder learns of an expiry keep their deadlines too", () => {
  const { window, burst, finish } = play({ workMs: 10 });
  const guard = { validUntil: 0 };
  window.addGuard(guard);
  const calls = burst(1000, largePut);
  window.removeGuard(guard, "lost");
  finish();
  expect(calls.at(-1)).toMatchObject({ kind: "rejected", ms: 5000 });
});

test("the writes in flight get no more time once a guard has expired", () => {
  const { window, burst, finish } = play({ workMs: 100 });
  window.addGuard({ validUntil: 1000 });
  const [writes, reads] = [burst(90, put), burst(1, get)];
  finish();
  expect(writes.at(-1)).toMatchObject({ kind: "unknown", ms: 5000 });
  expect(kindsOf(reads)).toEqual(["committed"]);
});

test("a request belongs to the store that was current when the call was made", () => {
  const { host, sent, burst, finish } = play();
  host.store = "old";
  burst(1001, put);
  burst(1, put, 1000);
  host.store = "new";
  finish();
  expect(sent.slice(-2)).toMatchObject([{ store: "old" }, { store: "old" }]);
});

const otherPut = putOperation("other", new Uint8Array(1));

for (const [ahead, write, count, passing] of [
  ["small writes", put, 30_000, scan],
  ["uploads", largePut, 1000, otherPut],
])
  test.each(sampled([0, 300, 1000, 2500], 3))(
    `expensive calls that overtake ${ahead} after %i ms fail none`,
    (ms) => {
      const { burst, clock, cluster, finish, host, warmUp } = play();
      warmUp();
      const { send } = host;
      host.send = (request, onResult) => {
        cluster.workMs = request.operation === passing ? 300 : 3000 / count;
        send(request, onResult);
      };
      const writes = burst(count, write);
      clock.advance(ms);
      const others = burst(300, passing);
      finish();
      expect(kindsOf([...writes, ...others])).toEqual(["committed"]);
    },
  );

test("calls keep overtaking while uploads drain, and the drain still ends", () => {
  const { burst, call, clock, cluster, finish, sent } = play({ workMs: 100 });
  burst(100, largePut);
  // No latency has been measured, so the window drains after the third answer.
  clock.advance(450);
  cluster.workMs = 1;
  const count = sent.length;
  expect([getOperation("third"), otherPut].map((one) => call(one).record.state)).toEqual([
    "sent",
    "sent",
  ]);
  finish();
  expect(sent[count + 2].operation.kind).toBe("noop");
});

test.each([get, otherPut, { kind: "history", key: "k", limit: 1 }])(
  "expensive scans never hold up a visitor for long (%#)",
  (visit) => {
    const { burst, call, clock, cluster, finish, host } = play({ latencyMs: 1 });
    const { send } = host;
    const report = scanOf("row/");
    host.send = (request, onResult) => {
      cluster.workMs = request.operation === report ? 20 : 0;
      send(request, onResult);
    };
    burst(500, report);
    for (let step = 0; step < 80; step++) {
      clock.advance(100);
      const { record } = call(visit);
      clock.advance(20);
      expect(record.state).not.toBe("in-line");
    }
    finish();
  },
);

test("visitors do not prolong a drain that waits for a call without an answer", () => {
  const ignored = getOperation("ignored");
  const { burst, call, clock } = play({ workMs: 5, ignores: (one) => one === ignored });
  call(ignored, 60_000);
  const calls = burst(600, largePut);
  for (let step = 0; step < 100; step++) clock.advance(100, call(get));
  expect(kindsOf(calls)).toStrictEqual(["committed"]);
});

test.each([put, largePut, get])("a call that leaves at once reports no wait (%#)", (operation) => {
  const { call, finish } = play({ ignores: () => true });
  const alone = call(operation, 100);
  finish();
  expect(alone).toMatchObject({ ms: 100, text: "" });
});

test.each([
  ["a place", "in-line"],
  ["other code", "sent"],
])("after %s has sent many requests past the line, a write is %s", (sender, state) => {
  const { window, call } = play();
  function onSend() {
    for (let count = 0; count < 2000; count++)
      window.submitAtOnce({ operation: otherPut, deadline: 5000 }, () => {});
  }
  if (sender === "a place") window.reserve({ deadline: 5000, timeout: "default", onSend });
  else onSend();
  expect(call(put).record.state).toBe(state);
});

test("quick answers to visitors do not shrink the window of a burst that waits for slow disks", () => {
  const [aloneMs, visitedMs] = [false, true].map((hasVisitors) => {
    const { burst, call, clock, cluster, host, warmUp } = play();
    warmUp();
    const { send } = host;
    host.send = (request, onResult) => {
      cluster.latencyMs = request.kind === "read" ? 2 : 300;
      send(request, onResult);
    };
    const last = burst(600, putOperation("k", new Uint8Array(128 << 10))).at(-1);
    while (last.kind === undefined) {
      if (hasVisitors) call(get);
      clock.advance(10);
    }
    expect(last.kind).toBe("committed");
    return last.ms;
  });
  expect(visitedMs).toBeLessThan(1.3 * aloneMs);
});
