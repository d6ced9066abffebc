/** Calls that would be quick without a window must not wait for a burst. */
import { describe, expect, test } from "bun:test";
import { seededRandom } from "../../../../src/base/random.ts";
import { TimeLimits } from "../../../../src/client/window/time-limits.ts";
import { WaitingReads } from "../../../../src/client/window/waiting-reads.ts";
import { getOperation, putOperation } from "../../../../src/store/operations/command.ts";
import { play } from "../../../support/harness/window-model.ts";

const putOf = (key, bytes = 1) => putOperation(key, new Uint8Array(bytes));
const scanOf = (prefix) => ({ kind: "count", revision: 0, prefix });
const txnOf = (success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const upload = putOf("k", 1 << 20);
const manySteps = txnOf(Array(1000).fill(putOf("k", 100)));
const [network, loopback] = [1100, 60_000];
const place = {
  operation: null,
  writtenKeys: [],
  deadline: Infinity,
  timeout: "fixed",
  onSend() {},
};
const stateOf = ({ ticket }) => ticket.state;

describe("a write that fits in a datagram", () => {
  test.each([
    [40_000, "uploads", loopback, "sent", upload, 60],
    [40_000, "uploads", network, "waiting", upload, 60],
    [70_000, "uploads", loopback, "waiting", upload, 60],
    [5000, "large transactions", loopback, "sent", manySteps, 60],
    [5000, "large transactions", network, "waiting", manySteps, 60],
    [1050, "large transactions", network, "sent", manySteps, 60],
    [15_000, "values of its size", loopback, "sent", putOf("k", 15_000), 1000],
  ])(
    "%i bytes behind %s, in datagrams of %i, are %s",
    (bytes, _, datagramBytes, state, ...rest) => {
      const { burst, call, clock } = play({ workMs: 5, datagramBytes });
      burst(rest[1], rest[0]);
      clock.advance(1);
      expect(stateOf(call(putOf("other", bytes)))).toBe(state);
    },
  );

  test("passes the uploads in flight, until the writes of its turn fill the datagram", () => {
    const { burst, clock, sent } = play({ workMs: 50, datagramBytes: loopback });
    burst(60, upload);
    for (const key of ["a", "b"]) {
      expect(burst(2, putOf(key, 40_000)).map(stateOf)).toEqual(["sent", "waiting"]);
      expect(sent.at(-1).order()).toBe("any");
      clock.advance(1);
    }
  });

  test("counts only the writes of its own turn, even if those did not wait", () => {
    const { burst, call, clock } = play({ workMs: 50, datagramBytes: loopback });
    call(putOf("a", 40_000));
    call(scanOf("a"));
    clock.advance(1);
    burst(60, upload);
    call(getOperation("r".repeat(30_000)));
    expect(stateOf(call(putOf("b", 40_000)))).toBe("sent");
  });

  test("keeps its place in a burst of its own size, even if that has no backlog yet", () => {
    const { call, finish, sent } = play({ workMs: 1, datagramBytes: loopback });
    const puts = Array.from({ length: 900 }, (_, at) => putOf(`${at}`, 20_000));
    for (const put of puts) call(put);
    const orders = sent.slice(3).map(({ order }) => order());
    expect([...new Set(orders)]).toEqual(["in-order"]);
    finish();
    const keys = sent.flatMap(({ operation }) => operation.key ?? []);
    expect(keys).toEqual(puts.map(({ key }) => key));
  });
});

describe("a hurried write to the key of an upload", () => {
  const [shared, own] = [{}, {}];

  test.each([
    ["its own signal", undefined, own, "sent"],
    ["a signal that the uploads do not share", shared, own, "sent"],
    ["the uploads' signal", shared, shared, "waiting"],
  ])("with %s", (_, ofUploads, signal, state) => {
    const { burst, call } = play({ workMs: 50 });
    burst(60, upload, undefined, ofUploads);
    expect(stateOf(call(putOf("k"), undefined, signal))).toBe(state);
  });

  test("passes the uploads in flight too", () => {
    const { burst, call, sent } = play({ workMs: 50 });
    burst(60, upload);
    call(putOf("k"), 1000);
    expect([sent.at(-1).operation, sent.at(-1).order()]).toEqual([putOf("k"), "any"]);
  });

  test("waits only while the session is full, as it would without a window", () => {
    const { burst, call, finish, sent } = play({ workMs: 5 });
    burst(1200, putOf("k", 300_000));
    call(putOf("k"), 4000);
    finish();
    expect(sent.findIndex(({ operation }) => operation.value?.length === 1)).toBeWithin(176, 250);
  });

  test("passes them to another key even if the session and its turn's datagram are full", () => {
    const { burst, call } = play({ workMs: 5, datagramBytes: loopback });
    burst(1200, putOf("k", 300_000));
    const calls = ["a", "b", "c"].map((key) => call(putOf(key, 40_000), 1000));
    expect(calls.map(stateOf)).toEqual(["sent", "sent", "sent"]);
  });

  test("can be canceled while the session is full", () => {
    const { burst, call, finish, sent, window } = play({ workMs: 5 });
    burst(1100, putOf("k", 300_000));
    call(putOf("k"));
    const { ticket } = call(putOf("k"), 4000);
    window.cancel(ticket);
    ticket.call.onResult({}, null);
    finish();
    expect(sent.at(-1).operation.value.length).toBe(1);
  });

  test("is not hurried because of a long timeout before the client was idle", () => {
    const { burst, call, finish } = play({ workMs: 50 });
    finish(call(putOf("k"), 600_000));
    burst(60, upload);
    expect(stateOf(call(putOf("k"), 10_000))).toBe("waiting");
  });

  test.each([
    ["quick", 1],
    ["slow", 50],
  ])("is not compared with uploads that ended before a pause, on a %s cluster", (_, workMs) => {
    const { burst, call, finish, warmUp } = play({ workMs });
    // Once the cluster is known to be quick, the first call of a burst is sent alone.
    if (workMs === 1) warmUp();
    burst(2, upload, 600_000);
    finish();
    burst(60, upload);
    expect(stateOf(call(putOf("k"), 60_000))).toBe("waiting");
  });

  test("takes along exactly the small writes that it must follow", () => {
    const { burst, call, sent } = play({ workMs: 50 });
    burst(60, upload);
    burst(1, putOf("unrelated", 1 << 20));
    const needed = [txnOf([putOf("k"), putOf("a")]), txnOf([putOf("a"), putOf("b")])];
    for (const write of [needed[0], putOf("unrelated"), needed[1], putOf("k")]) call(write);
    const count = sent.length;
    call(putOf("b"), 1000);
    expect(sent.slice(count).map(({ operation }) => operation)).toEqual([...needed, putOf("b")]);
  });

  test.each([
    [60, "sent"],
    [12, "waiting"],
  ])("behind %i large transactions on its key is %s", (count, state) => {
    const { burst, call } = play({ workMs: 50 });
    burst(count, manySteps);
    expect(stateOf(call(putOf("k"), 1000))).toBe(state);
  });

  test("does not delay the release of a lock, even in a burst", () => {
    const { burst, call, clock, window } = play({ workMs: 1, datagramBytes: loopback });
    const guard = { validUntil: Infinity };
    window.addGuard(guard);
    burst(20, upload);
    const puts = Array.from({ length: 600 }, (_, at) => call(putOf(`${at}`, 40_000), 4000));
    let isLastSent = null;
    const onSend = () => (isLastSent = stateOf(puts.at(-1)) !== "waiting");
    window.submit({ ...place, guard, onSend });
    while (isLastSent === null) clock.runNext();
    expect(isLastSent).toBe(false);
  });

  test.each([
    ["a release without a deadline", ({ window }) => window.submit(place), [30_000]],
    ["a small write without a timeout", ({ call }) => call(putOf("x"), Infinity), [30_000]],
    ["a read without a timeout", ({ call }) => call(scanOf("x"), Infinity), [30_000]],
    ["a burst that does not share their signal", () => {}, [undefined, shared]],
  ])("two writes with the same limit keep their order after %s", (_, callBefore, limits) => {
    const world = play({ workMs: 50 });
    world.burst(60, putOf("other", 1 << 20));
    callBefore(world);
    world.call(upload, ...limits);
    expect(stateOf(world.call(putOf("k"), ...limits))).toBe("waiting");
  });

  test("travels behind the uploads in flight while the session is full", () => {
    const { burst, call, sent } = play({ workMs: 5 });
    burst(3, putOf("first", 300_000));
    burst(1100, putOf("k", 300_000));
    call(putOf("first"), 1000);
    expect([sent.at(-1).operation, sent.at(-1).order()]).toEqual([putOf("first"), "in-order"]);
  });

  test("keeps its place if it is already in the medium tier", () => {
    const { burst, call, finish, sent } = play({ workMs: 1 });
    burst(1900, putOf("other"));
    const writes = [putOf("k", 2000), putOf("k", 1), putOf("k", 2)];
    for (const [at, write] of writes.entries()) call(write, at === 1 ? 4000 : undefined);
    finish();
    const operations = sent.map(({ operation }) => operation);
    expect(operations.filter(({ key }) => key === "k")).toEqual(writes);
  });

  test("stays ahead of later writes while it waits for space", () => {
    const { burst, call, finish, sent } = play({ workMs: 1 });
    burst(40, upload);
    burst(700, putOf("other"));
    const writes = [putOf("k", 1), putOf("later", 2)];
    for (const write of writes) call(write, 4000);
    burst(100, putOf("other"));
    finish();
    const operations = sent.map(({ operation }) => operation);
    expect(operations.filter((operation) => writes.includes(operation))).toEqual(writes);
  });

  test("a write with the default timeout is never hurried by a longer one", () => {
    const { burst, call } = play({ workMs: 50 });
    burst(60, upload);
    call(upload, 60_000);
    expect(stateOf(call(putOf("k")))).toBe("waiting");
  });

  test("follows a value in flight that fits in a datagram too", () => {
    const { burst, call, sent } = play({ workMs: 50, datagramBytes: loopback });
    burst(2, putOf("k", 40_000));
    burst(60, upload);
    call(putOf("k"), 1000);
    expect([sent.at(-1).operation, sent.at(-1).order()]).toEqual([putOf("k"), "in-order"]);
  });

  test("moves an earlier medium value for its key along", () => {
    const { burst, call, sent } = play({ workMs: 1, datagramBytes: loopback });
    burst(900, putOf("other", 15_000));
    const writes = [putOf("k", 15_000), putOf("k")];
    const calls = [call(writes[0]), call(writes[1], 1000)];
    expect(calls.map(stateOf)).toEqual(["sent", "sent"]);
    expect(sent.slice(-2).map(({ operation }) => operation)).toEqual(writes);
  });

  test.each([16, 17, 18])("the writes that it moves stay ahead of medium ones (%i)", (count) => {
    const { burst, call, finish, sent } = play({ workMs: 1 });
    burst(count, txnOf(Array(1000).fill(putOf("x", 100))));
    const writes = [txnOf(["x", "k", "j"].map((key) => putOf(key))), putOf("k", 5000)];
    for (const write of writes) call(write);
    burst(600, putOf("other"));
    call(putOf("j"), 4000);
    finish();
    const operations = sent.map(({ operation }) => operation);
    expect(operations.filter((operation) => writes.includes(operation))).toEqual(writes);
  });

  test.each([800, 850, 880, 900])(
    "they also stay ahead if a get has joined the tier in the meantime (%i)",
    (count) => {
      const { burst, call, clock, finish, sent, warmUp, window } = play({ workMs: 1 });
      const manyStepsOn = (key) => txnOf(Array(1000).fill(putOf(key, 100)));
      warmUp();
      burst(100, putOf("upload", 1 << 20));
      burst(15, manyStepsOn("x"));
      const writes = [txnOf(["x", "k", "j"].map((key) => putOf(key))), putOf("k", 5000)];
      for (const write of writes) call(write);
      burst(1000 - count, manyStepsOn("y"));
      burst(count - 150, putOf("other"));
      call(putOf("read"));
      burst(60, putOf("other"));
      call(putOf("j"), undefined, own);
      call(getOperation("read"));
      while (window.isSessionFull()) clock.runNext();
      clock.advance(0);
      burst(1100, putOf("z"));
      finish();
      const operations = sent.map(({ operation }) => operation);
      expect(operations.filter((operation) => writes.includes(operation))).toEqual(writes);
    },
  );

  test("a release still follows the medium writes under its lock", () => {
    const { burst, call, clock, window } = play({ workMs: 1, datagramBytes: loopback });
    const guard = { validUntil: Infinity };
    burst(20, upload);
    call(putOf("k"));
    window.addGuard(guard);
    const puts = burst(850, putOf("other", 15_000));
    call(putOf("k", 40_000), 4000);
    let stateOfLast = null;
    window.submit({ ...place, guard, onSend: () => (stateOfLast = stateOf(puts.at(-1))) });
    while (stateOfLast === null) clock.runNext();
    expect(stateOfLast).toBe("sent");
  });

  test("a release with less time still follows a deletion of its key", () => {
    const { burst, call, window } = play({ workMs: 50 });
    burst(60, upload);
    call({ kind: "delete-range", prefix: "" });
    expect(window.submit({ ...place, writtenKeys: ["l"], deadline: 1000 }).state).toBe("waiting");
  });

  for (const datagramBytes of [network, loopback])
    test.each([1, 2, 3, 4, 5, 6, 7, 8])(
      `only a write that exceeds a datagram of ${datagramBytes} bytes is passed (seed %i)`,
      (seed) => {
        const random = seededRandom(seed);
        const pick = (values) => values[random.below(values.length)];
        const { clock, call, finish, sent } = play({ workMs: 1, datagramBytes });
        const made = [];
        const count = seed % 2 === 0 ? 500 : 1500;
        for (let at = 0; at < count; at++)
          clock.after(random.below(40), () => {
            const bytes = pick([1, 1, 5000, 40_000, 300_000]);
            const keys = Array.from({ length: pick([1, 1, 2]) }, () => `${random.below(60)}`);
            const operation = txnOf(keys.map((key, at) => putOf(key, at === 0 ? bytes : 1)));
            call(operation, pick([undefined, undefined, undefined, 4900]));
            made.push({ operation, keys, fits: bytes < datagramBytes });
          });
        while (made.length < count) clock.runNext();
        finish();
        const positions = new Map(sent.map(({ operation }, at) => [operation, at]));
        const swaps = made.flatMap((later, at) =>
          made
            .slice(0, at)
            .filter(({ keys }) => keys.some((key) => later.keys.includes(key)))
            .filter(({ operation }) => positions.get(operation) > positions.get(later.operation))
            .map((earlier) => `${later.fits} passes ${earlier.fits}`),
        );
        expect([...new Set(swaps)]).toEqual(["true passes false"]);
      },
    );
});

test.each([
  [5000, "large transactions", 1000, "sent", manySteps, 60],
  [5000, "large transactions", undefined, "waiting", manySteps, 60],
  [20_000, "large transactions", 1000, "waiting", manySteps, 60],
  [5000, "values of 15 kB", 1000, "waiting", putOf("k", 15_000), 1000],
])("%i bytes behind %s, with the timeout %p, are %s", (bytes, _, timeoutMs, state, ...rest) => {
  const { burst, call } = play({ workMs: 5 });
  burst(rest[1], rest[0]);
  expect(stateOf(call(putOf("other", bytes), timeoutMs))).toBe(state);
});

test("a small write that exceeds a datagram passes the uploads in flight", () => {
  const { burst, call, sent } = play({ workMs: 5 });
  burst(60, upload);
  call(putOf("x", 5000));
  expect([sent.at(-1).operation.key, sent.at(-1).order()]).toEqual(["x", "any"]);
});

describe("behind medium values in flight", () => {
  /** Returns how the last request travels, if the core asks in the order of the requests. */
  const lastOrder = (sent) => sent.map(({ order }) => order?.()).at(-1);
  const medium = putOf("k", 15_000);

  test.each([
    ["a tiny put", [], putOf("x"), "any"],
    ["a put of 5 kB", [], putOf("x", 5000), "any"],
    ["a put of 40 kB", [], putOf("x", 40_000), "any"],
    [
      "a tiny put behind a tiny one that travels in order",
      [putOf("first")],
      putOf("x"),
      "in-order",
    ],
    ["a tiny put to the key of one", [], putOf("first"), "in-order"],
    ["40 kB for the key of one", [], putOf("first", 40_000), "in-order"],
  ])("%s", (_, ahead, write, expected) => {
    const { burst, call, clock, finish, sent } = play({ workMs: 1, datagramBytes: loopback });
    // The second round shows that the first has left nothing behind.
    for (let round = 0; round < 2; round++) {
      sent.length = 0;
      call(putOf("first", 15_000));
      burst(1000, medium);
      clock.advance(1);
      for (const one of [...ahead, write]) call(one);
      const at = sent.findIndex(({ operation }) => operation === write);
      expect(lastOrder(sent.slice(0, at + 1))).toBe(expected);
      finish();
      clock.advance(2000);
    }
  });

  test("the values keep their own order", () => {
    const { call, sent } = play({ workMs: 1 });
    for (let at = 0; at < 1000; at++) call(putOf(`${at}`, 15_000));
    expect([...new Set(sent.map(({ order }) => order()))]).toEqual(["in-order"]);
  });

  test("tiny puts pass them again once the one that traveled in order has its result", () => {
    const { burst, call, finish, sent } = play({ workMs: 1 });
    const orders = ["first", "x"].map((key) => {
      sent.length = 0;
      call(putOf("first", 15_000));
      burst(1000, medium);
      call(putOf(key));
      const order = lastOrder(sent);
      finish();
      return order;
    });
    expect(orders).toEqual(["in-order", "any"]);
  });

  test.each([
    ["they are less than 1 MiB", 50, 0],
    ["the session is full", 1100, 0],
    ["an embedded node receives them in order", 1000, 65_000],
  ])("a tiny put follows them if %s", (_, count, orderedBytes) => {
    const { burst, call, sent, window } = play({ workMs: 1 });
    window.orderedBytes = orderedBytes;
    burst(50, medium);
    call(putOf("x"));
    burst(count - 50, medium);
    burst(600, scanOf("none/"));
    expect(lastOrder(sent.slice(0, 51))).toBe("in-order");
  });

  test.each([
    ["before", "in-order"],
    ["after", "any"],
  ])("the release of a lock that was acquired %s them travels as %p", (when, expected) => {
    const { burst, sent, window } = play({ workMs: 1 });
    const guard = { validUntil: Infinity };
    if (when === "before") window.addGuard(guard);
    burst(400, medium);
    if (when === "after") window.addGuard(guard);
    const onSend = () => window.submitAtOnce({ operation: putOf("l"), deadline: 5000 }, () => {});
    window.submit({ ...place, guard, onSend });
    burst(500, medium);
    expect([sent[400].operation, lastOrder(sent.slice(0, 401))]).toEqual([putOf("l"), expected]);
  });
});

describe("beside a burst of scans", () => {
  function start() {
    const world = play({ workMs: 5 });
    world.warmUp();
    const scans = [...world.burst(300, scanOf("a/")), ...world.burst(300, scanOf("bb/"))];
    const waitingCount = () => scans.filter((scan) => stateOf(scan) === "waiting").length;
    return { ...world, waitingCount };
  }

  test.each([
    ["a get", getOperation("k")],
    ["a scan with less time", scanOf("c/"), 1000],
    ["a scan with a signal", scanOf("c/"), undefined, {}],
    ["a put outside their ranges", putOf("b/1")],
    ["an upload", upload],
  ])("%s from the same turn is sent at once, and the scans keep waiting", (_, ...args) => {
    const { call, waitingCount } = start();
    expect(stateOf(call(...args))).toBe("sent");
    expect(waitingCount()).toBeGreaterThan(400);
  });

  test.each(["a/1", "bb/1"])("a put of %s sends them first, and holds up no other call", (key) => {
    const { call, clock, sent, waitingCount } = start();
    expect([stateOf(call(putOf(key))), waitingCount()]).toEqual(["sent", 0]);
    expect(sent.at(-1).operation).toEqual(putOf(key));
    clock.advance(1);
    const visitors = [putOf("k"), scanOf("c/"), getOperation("k")];
    expect(visitors.map((visitor) => stateOf(call(visitor)))).toEqual(["sent", "sent", "sent"]);
  });

  test("a hurried get does not wait for scans that each have a signal", () => {
    const { call } = play({ workMs: 5 });
    for (let at = 0; at < 600; at++) call(scanOf("a/"), undefined, {});
    expect(stateOf(call(getOperation("k"), 1000))).toBe("sent");
  });

  test("uploads that pass them are bounded, and leave space for small calls", () => {
    const { burst, call, clock } = start();
    const uploads = burst(30, upload).filter((one) => stateOf(one) === "sent");
    expect(uploads.length).toBeWithin(1, 10);
    clock.advance(1);
    expect([call(getOperation("x")), call(putOf("x"))].map(stateOf)).toEqual(["sent", "sent"]);
  });

  test("an upload in their range follows them without a wait", () => {
    const { call, sent, waitingCount } = start();
    expect([stateOf(call(putOf("a/1", 1 << 20))), waitingCount()]).toEqual(["sent", 0]);
    expect(sent.at(-1).operation.key).toBe("a/1");
  });

  test("an upload does not pass a waiting small write to its key", () => {
    const { burst, call, finish, sent } = start();
    burst(700, putOf("k"));
    call(upload);
    finish();
    expect(sent.findLast(({ operation }) => operation.key === "k").operation).toBe(upload);
  });

  test("an upload does not pass the reads that cannot be sent early yet", () => {
    const { burst, call } = play({ workMs: 0.1 });
    burst(9000, scanOf(""));
    expect(stateOf(call(upload))).toBe("waiting");
  });

  test("an upload passes scans that wait behind a window of uploads", () => {
    const { burst, call } = play({ workMs: 5 });
    burst(10, upload);
    expect(stateOf(burst(600, scanOf("a/")).at(-1))).toBe("waiting");
    expect(stateOf(call(upload))).toBe("sent");
  });

  test("an upload at the front of the line passes the scans in flight", () => {
    const { call, window } = play({ workMs: 5 });
    let last = call(scanOf("a/"));
    while (stateOf(last) === "sent") last = call(scanOf("a/"));
    window.cancel(last.ticket);
    expect(stateOf(call(upload))).toBe("sent");
  });

  test("calls do not time out behind the scans that were sent early", () => {
    const { burst, call, finish, warmUp } = play({ workMs: 20 });
    warmUp();
    const calls = [...burst(1000, scanOf("")), call(putOf("k")), ...burst(100, upload)];
    finish();
    expect([...new Set(calls.map(({ kind }) => kind))]).toEqual(["committed"]);
  });

  test("a scan with its own signal passes scans that share another", () => {
    const { burst } = play({ workMs: 5 });
    burst(600, scanOf("a/"), undefined, {});
    expect(burst(2, scanOf("b/"), undefined, {}).map(stateOf)).toEqual(["sent", "sent"]);
  });

  test("the deletion of another range does not send them early", () => {
    const { burst, call } = play({ workMs: 5 });
    const scans = burst(600, scanOf("a/"));
    const deletion = call({ kind: "delete-range", prefix: "b/" });
    expect([deletion, scans.at(-1)].map(stateOf)).toEqual(["sent", "waiting"]);
  });

  test("no more reads are sent early than may be in flight", () => {
    const { burst, call, finish, sent } = play({ workMs: 0.1 });
    burst(9000, scanOf(""));
    expect(stateOf(call(putOf("k")))).toBe("waiting");
    expect(sent.length).toBeWithin(8192, 8300);
    finish();
    const kinds = sent.map(({ operation }) => operation.kind);
    expect(kinds.indexOf("put")).toBeGreaterThan(kinds.lastIndexOf("count"));
  });

  test("a write at the front of the line passes the scans in flight", () => {
    const { call, window } = play({ workMs: 5 });
    let last = call(scanOf("a/"));
    while (stateOf(last) === "sent") last = call(scanOf("a/"));
    window.cancel(last.ticket);
    expect(stateOf(call(putOf("k")))).toBe("sent");
  });

  test("the scans leave the overtaking lane free, even while an upload is in flight", () => {
    const { burst, call, clock } = play({ workMs: 5 });
    call(upload);
    burst(600, scanOf("a/"));
    clock.advance(1);
    expect(stateOf(call(getOperation("other")))).toBe("sent");
  });
});

test.each([scanOf(""), getOperation("k")])(
  "a write follows only the earlier reads (%#)",
  (read) => {
    const reads = new WaitingReads();
    const [before, write, after] = [0, 1, 2].map((serial) => ({ serial, writtenKeys: ["k"] }));
    reads.addRead(before, read);
    reads.addWrite(write, { keys: ["k"], prefixes: [] });
    reads.addRead(after, read);
    expect(reads.nextBefore(write)).toBe(before);
    reads.remove(before);
    expect(reads.nextBefore(write)).toBeNull();
  },
);

test("time limits are forgotten when the client is idle", () => {
  const [limits, signal] = [new TimeLimits(), {}];
  const timed = (kind, call) => ({ kind, isLight: false, call: { timeout: "fixed", ...call } });
  limits.add(timed("read", { deadline: 9000 }));
  limits.add(timed("write", { deadline: 9000, signal }));
  const calls = [timed("read", { deadline: 1000 }), timed("write", { deadline: 9000, signal })];
  expect(calls.map((call) => limits.isHurried(call, null))).toEqual([true, false]);
  limits.clear();
  expect(calls.map((call) => limits.isHurried(call, null))).toEqual([false, true]);
});
