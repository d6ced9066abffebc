/** Runs the window against a model of a cluster. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../../src/base/random.ts";
import { backlogLimits } from "../../../../src/client/window/call.ts";
import { getOperation, putOperation } from "../../../../src/store/operations/command.ts";
import { isProbe, play } from "../../../support/harness/window-model.ts";

const put = putOperation("k", new Uint8Array(1));
const largePut = putOperation("k", new Uint8Array(1 << 20));
const get = getOperation("other");
const scan = { kind: "count", revision: 0 };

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
const deleteAll = { kind: "delete-range", prefix: "" };
/** Uploads with a timeout wait only if there is a line already. This leaves only them in it. */
function queueUploads({ burst, window }, timeoutMs, key = "k") {
  const earlier = burst(30, largePut);
  const uploads = burst(30, { ...largePut, key }, timeoutMs);
  for (const { ticket } of earlier) if (window.cancel(ticket)) ticket.call.onResult({}, null);
  return uploads;
}
const txnOf = (success, failure = []) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure,
});
/** This must follow the uploads, and later writes to its other key must follow it. */
const tiedWrite = txnOf([put, putOperation("third", put.value)]);

test.each([
  ["a small write", [], otherPut, 1000, "sent"],
  ["a small write behind a large transaction", [txnOf([put], [largePut])], otherPut, 1000, "sent"],
  ["a read with the default timeout", [], scan, undefined, "sent"],
  ["a read with its own timeout, behind a small write", [tiedWrite], scan, 1000, "sent"],
  ["a read with the default timeout, behind a small write", [tiedWrite], scan, undefined, "sent"],
  ["a write with the same timeout", [], otherPut, 60_000, "sent"],
  ["a read with the same timeout", [], scan, 60_000, "sent"],
  ["a write to the same key", [], txnOf([otherPut, put]), 60_000, "waiting"],
  ["a write to the same key with the default timeout", [], put, undefined, "waiting"],
  ["a write to the same key with less time", [], put, 1000, "sent"],
  ["a write to unknown keys with less time", [], deleteAll, 1000, "sent"],
  ["a write with less time behind that key's small write", [tiedWrite], put, 1000, "sent"],
  [
    "3 kB for the same key with less time",
    [],
    { ...put, value: "x".repeat(3000) },
    1000,
    "waiting",
  ],
  ["a get of the same key", [], getOperation("k"), 1000, "sent"],
  ["a get of the same key with the default timeout", [], getOperation("k"), undefined, "sent"],
  ["a get of the same key with the same timeout", [], getOperation("k"), 60_000, "sent"],
  [
    "a delete of another prefix",
    [],
    txnOf([otherPut, { ...deleteAll, prefix: "x" }]),
    1000,
    "sent",
  ],
  [
    "such a delete with their key",
    [],
    txnOf([{ ...deleteAll, prefix: "x" }], [put]),
    60_000,
    "waiting",
  ],
  ["a write to unknown keys", [], deleteAll, 60_000, "waiting"],
  ["a write behind unknown keys", [txnOf([largePut, deleteAll])], otherPut, 60_000, "waiting"],
  ["a large write", [], { ...largePut, key: "other" }, 1000, "waiting"],
  ["a write behind a small write to the same key as theirs", [put], otherPut, 1000, "sent"],
  ["a write behind a transaction that includes their key", [tiedWrite], otherPut, 1000, "sent"],
  [
    "a write to that transaction's other key",
    [tiedWrite],
    { ...put, key: "third" },
    60_000,
    "waiting",
  ],
  [
    "a write beside a waiting prefix delete",
    [{ ...deleteAll, prefix: "k" }],
    otherPut,
    1000,
    "sent",
  ],
  [
    "a write under that prefix",
    [{ ...deleteAll, prefix: "k" }],
    { ...put, key: "k2" },
    60_000,
    "waiting",
  ],
  [
    "a delete within that prefix",
    [{ ...deleteAll, prefix: "k" }],
    { ...deleteAll, prefix: "k2" },
    60_000,
    "waiting",
  ],
  ["a get under that prefix", [{ ...deleteAll, prefix: "k" }], getOperation("k2"), 1000, "sent"],
  ["a write behind many small steps", [txnOf(Array(9000).fill(put))], otherPut, 1000, "sent"],
  ["a write behind a read", [scan], otherPut, 1000, "sent"],
  ["a write behind a get of a large value", [getOperation("k")], otherPut, 1000, "sent"],
  ["a write behind a burst of small writes", Array(600).fill(otherPut), otherPut, 1000, "waiting"],
])("skipping large writes that have a minute: %s", (_, ahead, operation, timeoutMs, state) => {
  const world = play({ workMs: 50 });
  const { call, finish } = world;
  // The second round shows that the first has left nothing behind.
  for (const key of ["other", "k"]) {
    finish();
    queueUploads(world, 60_000, key);
    if (key === "other") call(put, 60_000);
  }
  for (const one of ahead) call(one, 60_000);
  expect(call(operation, timeoutMs).ticket.state).toBe(state);
});

test("a burst that may skip the line is still bounded, and keeps its order", () => {
  const world = play({ workMs: 5 });
  const { call, finish, sent } = world;
  queueUploads(world, 60_000);
  const puts = Array.from({ length: 2000 }, (_, at) => putOperation(`${at}`, put.value));
  const calls = puts.map((one) => call(one));
  expect(sent.length).toBeWithin(100, 1000);
  finish();
  expect(kindsOf(calls)).toEqual(["committed"]);
  const operations = sent.map(({ operation }) => operation);
  expect(operations.filter(({ value }) => value === put.value)).toEqual(puts);
  queueUploads(world, 60_000);
  expect(call(otherPut).ticket.state).toBe("sent");
});

test("a lock skips large writes even if its client has no timeout", () => {
  const world = play({ workMs: 5 });
  queueUploads(world, Infinity);
  const place = { operation: null, writtenKeys: [], deadline: Infinity, timeout: "fixed" };
  expect(world.window.submit({ ...place, onSend() {} }).state).toBe("ended");
});

test.each([0, 1])("a write skips a mix of sizes, whichever is at the front (%i)", (offset) => {
  const { burst, call } = play({ workMs: 5 });
  burst(10, largePut);
  for (let at = offset; at < 20; at++) call(at % 2 === 0 ? otherPut : largePut);
  expect(call(otherPut, 1000).ticket.state).toBe("sent");
});

test.each([1, 2, 3, 4, 5])("overtaking keeps the order that matters (seed %i)", (seed) => {
  const random = seededRandom(seed);
  const { clock, call, finish, sent } = play({ workMs: 3 });
  const made = [];
  for (let at = 0; at < 600; at++)
    clock.after(Math.floor(at / 150) * 400 + random.below(30), () => {
      const isLarge = random.below(2) === 0;
      const key = `${random.below(50) === 0 || isLarge}/${random.below(10)}`;
      const operation = { ...(isLarge ? largePut : [put, get][random.below(2)]), key };
      made.push({ operation, isLarge, result: call(operation) });
    });
  while (made.length < 600) clock.runNext();
  finish();
  expect(kindsOf(made.map(({ result }) => result))).toEqual(["committed"]);
  const positions = new Map(sent.map(({ operation }, at) => [operation, at]));
  const passes = made.flatMap((later, at) =>
    made
      .slice(0, at)
      .filter(({ operation }) => positions.get(operation) > positions.get(later.operation))
      .map((earlier) => [earlier, later]),
  );
  const isWrite = ({ operation }) => operation.kind === "put";
  const hasUploadKey = ({ operation }) => operation.key.startsWith("true/");
  const isAllowed = ([earlier, later]) =>
    earlier.operation.key === later.operation.key
      ? !isWrite(later) && (!isWrite(earlier) || hasUploadKey(earlier))
      : !isWrite(earlier) || !isWrite(later) || (hasUploadKey(earlier) && !later.isLarge);
  expect(passes.some((pair) => pair.every(isWrite))).toBe(true);
  expect(passes.filter((pair) => !isAllowed(pair)).length).toBe(0);
});

test("a write that skips the line travels in order only while another small write does", () => {
  const { burst, call, finish, sent } = play({ workMs: 5 });
  for (const expected of ["in-order", "any", "in-order", "any"]) {
    sent.length = 0;
    burst(3, largePut);
    if (expected === "in-order") call(put);
    burst(300, largePut);
    burst(2, otherPut, 1000);
    const orders = sent.map(({ order }) => order?.());
    expect(orders.slice(-3)).toEqual(["in-order", expected, expected]);
    finish();
  }
});

test("the order holds until the last small write has its result", () => {
  const { burst, call, clock, sent } = play({ workMs: 5 });
  const [first] = [call(otherPut), burst(9, largePut), call(put), burst(300, largePut)];
  for (const { order } of sent) order();
  while (first.kind === undefined) clock.runNext();
  call(otherPut, 1000);
  expect(sent.findLast(({ operation }) => operation === otherPut).order()).toBe("in-order");
});

test.each([
  [1024, false],
  [1025, true],
])("a scan behind %i writes overtakes them: %p", (count, overtakes) => {
  const { burst, call } = play({ workMs: 5 });
  burst(count, put);
  const states = [scan, otherPut].map((operation) => call(operation).ticket.state);
  expect(states).toEqual([overtakes ? "sent" : "waiting", "waiting"]);
});

test.each([
  ["an upload to another key", largePut, "any"],
  ["an upload to its key", { ...largePut, key: "other" }, "in-order"],
  ["an upload to unknown keys", txnOf([largePut, deleteAll]), "in-order"],
])("how a write with default options travels behind %s", (_, first, expected) => {
  const { burst, call, finish, sent } = play({ workMs: 5 });
  // The second round shows that the first has left nothing behind.
  for (const [upload, order] of [
    [first, expected],
    [largePut, "any"],
  ]) {
    burst(2, upload);
    burst(300, largePut);
    call(otherPut);
    expect([sent.at(-1).operation, sent.at(-1).order()]).toEqual([otherPut, order]);
    finish();
  }
});

for (const [ahead, write, count, passing] of [
  ["small writes", put, 30_000, scan],
  ["uploads", largePut, 1000, otherPut],
])
  test.each([0, 300, 1000, 2500])(
    `expensive calls that overtake ${ahead} after %i ms fail none`,
    (ms) => {
      const { burst, clock, cluster, finish, host, warmUp } = play();
      warmUp();
      const { submit } = host;
      host.submit = (request, onResult) => {
        cluster.workMs = request.operation === passing ? 300 : 3000 / count;
        submit(request, onResult);
      };
      const writes = burst(count, write);
      clock.advance(ms);
      const others = burst(300, passing);
      finish();
      expect(kindsOf([...writes, ...others])).toEqual(["committed"]);
    },
  );

test.each([
  [1400, "sent"],
  [65_000, "waiting"],
])(
  "with ordered datagrams of %i bytes, a write behind values of 20 kB is %s",
  (datagramBytes, state) => {
    const { burst, call, window } = play({ workMs: 5 });
    window.orderedBytes = datagramBytes;
    burst(800, putOperation("k", new Uint8Array(20_000)));
    expect([call(otherPut), call(otherPut, 1000)].map(({ ticket }) => ticket.state)).toEqual([
      state,
      state,
    ]);
  },
);

test.each([
  ["a delete of another prefix", { ...deleteAll, prefix: "x" }, "any"],
  ["a delete of a key in flight", { ...deleteAll, prefix: "fir" }, "in-order"],
  ["many small steps", txnOf(Array(9000).fill(otherPut)), "in-order"],
  ["a write to unknown keys", { kind: "take", prefix: "x", limit: 1 }, undefined],
])("how %s travels when it overtakes uploads", (_, write, expected) => {
  const { burst, call, sent } = play({ workMs: 5 });
  call({ ...largePut, key: "first" });
  burst(30, largePut);
  call(write);
  expect(sent.find(({ operation }) => operation === write)?.order()).toBe(expected);
});

test("any number of calls can wait to overtake the uploads, including releases", () => {
  const { burst, finish, sent, window } = play({ workMs: 5 });
  burst(1000, largePut);
  burst(400, scan);
  const release = { operation: null, writtenKeys: ["lock"], deadline: Infinity, timeout: "fixed" };
  let earlyCount = 0;
  const onSend = () => (earlyCount += Number(sent.length < 1400));
  for (let at = 0; at < 600; at++) window.submit({ ...release, onSend });
  finish();
  expect(earlyCount).toBe(600);
});

test("calls keep overtaking while uploads drain, and the drain still ends", () => {
  const { burst, call, clock, cluster, finish, sent } = play({ workMs: 100 });
  burst(100, largePut);
  // No latency has been measured, so the window drains after the third answer.
  clock.advance(450);
  cluster.workMs = 1;
  const count = sent.length;
  expect([get, otherPut].map((one) => call(one).ticket.state)).toEqual(["sent", "sent"]);
  finish();
  expect(sent[count + 2].operation.kind).toBe("noop");
});

test.each([
  [[], undefined],
  [[otherPut], "later"],
])("a scan is held for small writes in flight, but not for uploads (%#)", (small, order) => {
  const { burst, call, sent } = play({ workMs: 5 });
  burst(30, largePut);
  for (const write of small) call(write);
  call(scan);
  expect([sent.at(-1).operation, sent.at(-1).order?.()]).toEqual([scan, order]);
});

test.each([
  [1023, 1000, "waiting"],
  [1024, 1000, "sent"],
  [1023, undefined, "waiting"],
  [1024, undefined, "sent"],
])(
  "a get whose write is behind %i others, with the timeout %p, is %s",
  (count, timeoutMs, state) => {
    const { burst, call } = play({ workMs: 5 });
    while (call(put).ticket.state === "sent");
    burst(count - 1, put);
    call(otherPut);
    burst(2000, put);
    expect(call(get, timeoutMs).ticket.state).toBe(state);
  },
);

test("thousands of gets overtake the uploads to their key, and are not held", () => {
  const { burst, finish, sent } = play({ workMs: 0.01, latencyMs: 30 });
  const uploads = burst(900, largePut);
  const gets = burst(5000, getOperation("k"));
  finish();
  expect(gets.at(-1).ms).toBeLessThan(uploads.at(-1).ms);
  expect(sent.filter(({ operation, order }) => operation.kind === "get" && order)).toEqual([]);
});

for (const isAlone of [false, true])
  test.each([
    [1, "any"],
    [3000, "in-order"],
    [1 << 20, "in-order"],
  ])(
    `a write behind %i bytes for its key travels as %p (sent alone: ${isAlone})`,
    (bytes, expected) => {
      const { burst, call, finish, sent, warmUp } = play({ workMs: 5 });
      // The second round shows that the first has left nothing behind.
      for (const [size, order] of [
        [bytes, expected],
        [1, "any"],
      ]) {
        warmUp();
        sent.length = 0;
        if (!isAlone) call(largePut);
        call(putOperation("other", new Uint8Array(size)));
        call(otherPut);
        burst(300, largePut);
        const orders = sent.map((request) => request.order?.());
        expect(orders[isAlone ? 1 : 2]).toBe(order);
        finish();
      }
    },
  );

test.each([
  [1023, "any"],
  [1024, "in-order"],
])("a small write ahead of %i uploads travels as %p", (count, order) => {
  const { burst, call, sent } = play({ workMs: 5 });
  call(otherPut);
  burst(count, largePut);
  expect(sent[0].order()).toBe(order);
});

test("an upload that was sent alone is forgotten once it has its result", () => {
  const { burst, call, finish, sent, warmUp, window } = play();
  warmUp();
  finish(call({ ...largePut, key: "other" }));
  const onSend = () => window.submitAtOnce({ operation: otherPut, deadline: 5000 }, () => {});
  const release = {
    operation: null,
    writtenKeys: [],
    deadline: Infinity,
    timeout: "fixed",
    onSend,
  };
  window.submit(release);
  burst(300, largePut);
  call(otherPut);
  window.submit(release);
  expect(sent.slice(-2).map(({ order }) => order())).toEqual(["any", "any"]);
});

test("a get of another key overtakes without being held for the writes in flight", () => {
  const { burst, call, sent } = play({ workMs: 5 });
  burst(300, largePut);
  call(get);
  expect(sent.at(-1)).toMatchObject({ operation: get, order: undefined });
});

/** Returns whether `later` is sent before the last of the calls that `makeEarlier` makes. */
function overtakes(makeEarlier, later, { pauseMs = 0, orderedBytes = 0 } = {}) {
  const world = play({ workMs: 5 });
  world.window.orderedBytes = orderedBytes;
  // The second round shows that the first has left nothing behind.
  const results = [0, 1].map(() => {
    world.clock.advance(2000);
    world.warmUp();
    const { call: last } = makeEarlier(world).at(-1).ticket;
    if (pauseMs > 0) world.clock.advance(pauseMs);
    let result = null;
    const onSend = () => (result = last.isSent !== true);
    last.onSend = () => (last.isSent = true);
    const deadline = world.clock.now() + 5000;
    const call = { operation: later, deadline, timeout: "default", onSend, onResult() {} };
    world.window.submit("kind" in later ? call : { ...call, operation: null, ...later });
    world.finish();
    world.clock.advance(1000);
    return result;
  });
  expect(results[1]).toBe(results[0]);
  return results[0];
}

const times = (count, operation) => (world) => world.burst(count, operation);
const mediumPut = putOperation("k", new Uint8Array(15_000));
const manySteps = txnOf(Array(1000).fill(putOperation("k", new Uint8Array(100))));
const scanOf = (prefix) => ({ ...scan, prefix });
const scans = ({ burst }) => [...burst(300, scanOf("row/1")), ...burst(300, scanOf("row/2"))];
const rowPut = { ...put, key: "row/1" };
const revoke = { kind: "lease-revoke", lease: 1 };

test.each([
  ["a put", "values of 15 kB", true, times(1000, mediumPut), otherPut],
  ["a scan", "values of 15 kB", true, times(1000, mediumPut), scan],
  ["a get of their key", "values of 15 kB", true, times(1000, mediumPut), getOperation("k")],
  ["a get of their key", "a full session", true, times(1100, mediumPut), getOperation("k")],
  ["a put to their key", "values of 15 kB", false, times(1000, mediumPut), put],
  ["a put of 15 kB", "values of 15 kB", false, times(1000, mediumPut), { ...mediumPut, key: "x" }],
  ["a put", "large transactions", true, times(60, manySteps), otherPut],
  ["a put", "a few large transactions", false, times(12, manySteps), otherPut],
  ["a scan", "a few large transactions", false, times(12, manySteps), scan],
  [
    "a get of their key",
    "a few large transactions",
    false,
    times(12, manySteps),
    getOperation("k"),
  ],
  ["a revocation", "large transactions", true, times(60, manySteps), revoke],
  ["a revocation", "uploads", true, times(60, largePut), revoke],
  ["a put", "gets", true, times(9000, get), put],
  ["a put", "gets of its key", false, times(9000, get), otherPut],
  ["a prefix delete", "gets", false, times(9000, get), deleteAll],
  ["a put", "scans", true, scans, otherPut],
  ["a put in their range", "scans", false, scans, rowPut],
  ["a delete of their range", "scans", false, scans, { ...deleteAll, prefix: "r" }],
  [
    "a prefix delete",
    "scans at a fixed revision",
    true,
    times(600, { ...scan, revision: 1 }),
    deleteAll,
  ],
  [
    "a job",
    "scans of a queue",
    false,
    times(600, scanOf("queue/q/")),
    { ...put, key: "queue/q/1" },
  ],
])("%s overtakes %s: %p", (_, __, expected, makeEarlier, later) => {
  expect(overtakes(makeEarlier, later)).toBe(expected);
});

test.each([rowPut, scan])("a call overtakes the scans of an earlier turn (%#)", (later) => {
  expect(overtakes(scans, later, { pauseMs: 1 })).toBe(true);
});

test("a put follows the scans of its range even if the last one is canceled", () => {
  function makeEarlier(world) {
    const calls = scans(world);
    const { ticket } = calls.pop();
    world.clock.defer(() => world.window.cancel(ticket) && ticket.call.onResult({}, null));
    return calls;
  }
  expect(overtakes(makeEarlier, rowPut)).toBe(false);
});

test("a prefix delete does not wait for the gets that are made after it", () => {
  const { burst, call, finish, sent } = play({ workMs: 1 });
  burst(200, largePut);
  burst(700, otherPut);
  call({ ...deleteAll, prefix: "z" });
  burst(20_000, getOperation("third"));
  finish();
  expect(sent.findIndex(({ operation }) => operation.prefix === "z")).toBeLessThan(10_000);
});

test("a put does not overtake values that an embedded node would receive in order", () => {
  expect(overtakes(times(1000, mediumPut), otherPut, { orderedBytes: 65_000 })).toBe(false);
});

test("a put waits behind medium values for as long as the session is full", () => {
  const { burst, call, finish, sent } = play({ workMs: 1 });
  burst(3000, mediumPut);
  call(otherPut);
  finish();
  expect(sent.findIndex(({ operation }) => operation === otherPut)).toBeWithin(1976, 2900);
});

test.each([
  ["before", manySteps, false],
  ["after", manySteps, true],
  ["before", largePut, true],
])("the release of a lock that was acquired %s a burst (%#)", (when, operation, expected) => {
  const guard = { validUntil: Infinity };
  function makeEarlier({ burst, window }) {
    window.removeGuard(guard, "released");
    if (when === "before") window.addGuard(guard);
    const calls = burst(60, operation);
    // A job registers itself again with every renewal.
    window.addGuard(guard);
    return calls;
  }
  expect(overtakes(makeEarlier, { writtenKeys: ["lock"], guard })).toBe(expected);
});

test.each([
  [1000, "sent"],
  [1100, "waiting"],
])("a prefix delete behind uploads to %i other keys is %s", (count, state) => {
  const { call } = play({ workMs: 5 });
  for (let at = 0; at < count; at++)
    call({ ...put, key: `k${at}`, value: new Uint8Array(200_000) });
  const calls = [call({ ...deleteAll, prefix: "x" }), call(otherPut)];
  expect(calls.map(({ ticket }) => ticket.state)).toEqual([state, state]);
});

test.each([get, otherPut, { kind: "history", key: "k", limit: 1 }])(
  "expensive scans never hold up a visitor for long (%#)",
  (visit) => {
    const { burst, call, clock, cluster, finish, host } = play({ latencyMs: 1 });
    const { submit } = host;
    const report = scanOf("row/");
    host.submit = (request, onResult) => {
      cluster.workMs = request.operation === report ? 20 : 0;
      submit(request, onResult);
    };
    burst(500, report);
    for (let step = 0; step < 80; step++) {
      clock.advance(100);
      const { ticket } = call(visit);
      clock.advance(20);
      expect(ticket.state).not.toBe("waiting");
    }
    finish();
  },
);

test("writes and gets take turns to overtake, even if both come in bursts", () => {
  const { burst, finish, sent } = play({ workMs: 1 });
  burst(900, largePut);
  burst(3000, getOperation("third"));
  burst(3000, otherPut);
  finish();
  const keys = sent.map(({ operation }) => operation.key);
  const shared = keys.slice(keys.indexOf("other"), keys.lastIndexOf("third"));
  for (const key of ["other", "third"])
    expect(shared.filter((one) => one === key).length).toBeGreaterThanOrEqual(500);
});

test("visitors do not prolong a drain that waits for a call without an answer", () => {
  const ignored = getOperation("ignored");
  const { burst, call, clock } = play({ workMs: 5, ignores: (one) => one === ignored });
  call(ignored, 60_000);
  const calls = burst(600, largePut);
  for (let step = 0; step < 100; step++) clock.advance(100, call(get));
  expect(kindsOf(calls)).toStrictEqual(["committed"]);
});

test.each(["held", "expired"])("a release follows the only write under its %s lock", (state) => {
  const guard = { validUntil: Infinity };
  function makeEarlier({ burst, window }) {
    burst(60, manySteps);
    window.addGuard(guard);
    const calls = burst(1, manySteps);
    if (state === "expired") window.removeGuard(guard, "released");
    return calls;
  }
  expect(overtakes(makeEarlier, { writtenKeys: ["lock"], guard })).toBe(false);
});

test("a get does not wait for medium values to its key while the session is full", () => {
  const { burst, call } = play({ workMs: 5 });
  burst(1400, mediumPut);
  expect(call(getOperation("k")).ticket.state).toBe("sent");
});

test.each([
  ["a few transactions with many keys", 60, (at) => txnOf(putsUnder(at))],
  ["many uploads to one key", 1100, () => ({ ...put, value: largePut.value.subarray(0, 200_000) })],
])("a prefix delete overtakes %s", (_, count, operationAt) => {
  const { call } = play({ workMs: 5 });
  for (let at = 0; at < count; at++) call(operationAt(at));
  expect(call({ ...deleteAll, prefix: "x" }).ticket.state).toBe("sent");
});

function putsUnder(prefix) {
  return manySteps.success.map((step, at) => ({ ...step, key: `${prefix}/${at}` }));
}

test("a medium value does not pass the tiny writes that overtake uploads before it", () => {
  const makeEarlier = ({ burst }) => [...burst(60, largePut), ...burst(700, otherPut)];
  expect(overtakes(makeEarlier, { ...mediumPut, key: "x" })).toBe(false);
});

test("a get that has left the line no longer holds back a write to its key", () => {
  function makeEarlier({ burst, call, window }) {
    const calls = burst(9000, getOperation("third"));
    const { ticket } = call(get);
    if (window.cancel(ticket)) ticket.call.onResult({}, null);
    return calls;
  }
  expect(overtakes(makeEarlier, otherPut)).toBe(true);
});

test("a release that waits for a burst does not delay the release of a later lock", () => {
  const [early, guard] = [{ validUntil: Infinity }, { validUntil: Infinity }];
  function makeEarlier({ burst, window }) {
    for (const one of [early, guard]) window.removeGuard(one, "released");
    window.addGuard(early);
    const calls = burst(60, manySteps);
    window.addGuard(guard);
    const release = { operation: null, writtenKeys: [], deadline: Infinity, timeout: "fixed" };
    window.submit({ ...release, guard: early, onSend() {} });
    return calls;
  }
  expect(overtakes(makeEarlier, { writtenKeys: ["lock"], guard })).toBe(true);
});

test("a get of an upload's key does not wait for small writes", () => {
  const { burst, call } = play({ workMs: 5 });
  burst(60, largePut);
  burst(700, otherPut);
  expect(call(getOperation("k")).ticket.state).toBe("sent");
});

test("expensive writes that overtake leave turns for gets", () => {
  const { burst, finish, sent } = play({ workMs: 1 });
  burst(600, largePut);
  burst(300, txnOf([scan, { ...put, key: "third" }]));
  burst(20, get);
  finish();
  const lastOf = (kind) => sent.findLastIndex(({ operation }) => operation.kind === kind);
  expect(lastOf("get")).toBeLessThan(lastOf("txn") - 100);
});
