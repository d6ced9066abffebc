/** Tests streams on paths that lose segmented sends, although they carry single datagrams. */
import { describe, expect, test } from "bun:test";
import { bodyOf, Path } from "./stream-path.ts";

const mebibyte = 1 << 20;

/** Connects a sender to a receiver. Both are servers, unless `client` names one of them. */
function start({ client = null, ...options } = {}) {
  const path = new Path(options);
  const one = path.start(1, client === "sender" ? { node: 0 } : {});
  const two = path.start(2, client === "receiver" ? { node: 0 } : {});
  if (client === "receiver") two.connect(one);
  else one.connect(two);
  const { counts } = path.network;
  /** Runs `action`, and returns its duration and the number of segmented sends during it. */
  const observe = (action) => {
    const [delivered, lost] = [counts["segmented-sends"], counts["segmented-sends-lost"]];
    const startedAt = path.clock.now();
    action();
    return {
      ms: path.clock.now() - startedAt,
      delivered: counts["segmented-sends"] - delivered,
      lost: counts["segmented-sends-lost"] - lost,
    };
  };
  return {
    ...{ path, one, two },
    transfer: (mebibytes) => observe(() => one.transfer(two, mebibytes)),
    /** Sends each message after the previous one has been acknowledged. */
    sendEach: (count, bytes) =>
      observe(() => {
        for (let sent = 0; sent < count; sent++) {
          one.stream(two, [bodyOf(bytes)]);
          path.runUntil(() => one.statusOf(two).pendingBytes === 0);
        }
      }),
  };
}

describe("if segmented sends are lost from the start", () => {
  test.each([
    ["between servers", null],
    ["from a client", "sender"],
    ["to a client", "receiver"],
  ])("a transfer %s is as fast as without the offload", (_, client) => {
    const { ms, lost } = start({ client, segmentsMax: 1 }).transfer(2);
    expect(lost).toBeGreaterThan(0);
    expect(ms).toBeLessThan(1.05 * start({ client, segmentsMax: null }).transfer(2).ms);
  });

  test("no message of a few datagrams is delayed", () => {
    const { ms, lost } = start({ segmentsMax: 1 }).sendEach(40, 5000);
    expect(lost).toBeGreaterThan(0);
    expect(ms).toBeLessThanOrEqual(start({ segmentsMax: null }).sendEach(40, 5000).ms);
  });

  test("probes become rare, but find out when the path has been repaired [slow]", () => {
    const { path, transfer } = start({ roundTripMs: 2, segmentsMax: 1 });
    transfer(6);
    expect(transfer(8).lost).toBeWithin(1, 3);
    path.network.segmentsMax = Number.POSITIVE_INFINITY;
    expect(transfer(6).delivered).toBeGreaterThan(10);
  });
});

describe("if a path starts to lose segmented sends", () => {
  function startAndBreak(options = {}) {
    const ends = start(options);
    expect(ends.transfer(2).delivered).toBeGreaterThan(10);
    ends.path.clock.advance(100);
    ends.path.network.segmentsMax = 1;
    return ends;
  }

  test("a large message takes a few more round trips, and later ones lose only probes", () => {
    const { transfer } = startAndBreak();
    expect(transfer(1).ms).toBeLessThan(10 * 20);
    expect(transfer(4).lost).toBeLessThanOrEqual(3);
  });

  test("no bytes are lost twice", () => {
    expect(startAndBreak().sendEach(1, 10_000)).toMatchObject({ lost: 1, delivered: 0 });
  });

  test("messages of a few datagrams end the offload, even among many small ones", () => {
    const { sendEach } = startAndBreak({ roundTripMs: 2 });
    const losses = Array.from({ length: 24 }, () => {
      sendEach(20, 100);
      return sendEach(1, 10_000).lost;
    });
    expect(losses.slice(0, 10)).toEqual(Array(10).fill(1));
    expect(losses.slice(-4)).toEqual([0, 0, 0, 0]);
  });
});

test.each([2, 8, 20])(
  "a path that loses only sends of more than %d segments keeps half of its speed",
  (segmentsMax) => {
    const options = { roundTripMs: 2, bottleneck: { bytesPerMs: 25_000 } };
    const { one, transfer } = start({ ...options, segmentsMax });
    expect(transfer(4).ms).toBeLessThan((2 * 4 * mebibyte) / 25_000);
    expect(one.sent.bytes).toBeLessThan(1.5 * 4 * mebibyte);
  },
);

describe("the offload stays in use", () => {
  test.each([0.002, 0.01, 0.05])("at an ordinary loss rate of %d", (loss) => {
    const { one, transfer } = start({ roundTripMs: 2, loss });
    transfer(1);
    Object.assign(one.sent, { buffers: 0, datagrams: 0 });
    transfer(3);
    expect(one.sent.buffers).toBeLessThan(one.sent.datagrams / 3);
  });

  test("soon after each of many outages", () => {
    const { path, one, two, sendEach } = start({ roundTripMs: 2 });
    for (let outage = 0; outage < 6; outage++) {
      expect(sendEach(12, 50_000).delivered).toBeGreaterThanOrEqual(8);
      path.options.loss = 1;
      one.stream(two, [bodyOf(mebibyte / 4)]);
      path.clock.advance(100);
      path.options.loss = 0;
      path.runUntil(() => one.statusOf(two).pendingBytes === 0);
    }
  });
});

test.each([
  ["messages that fit a datagram", {}, 1000],
  [
    "the datagrams of loopback",
    { datagramBytes: 60_000, bottleneck: { datagramBytesMax: 65_000 } },
    70_000,
  ],
])("a stream sends no segmented probe for %s", (_, options, bytes) => {
  const bytesSentWith = (segmentsMax) => {
    const { one, sendEach } = start({ roundTripMs: 2, segmentsMax, ...options });
    sendEach(Math.ceil(150_000 / bytes), bytes);
    return one.sent.bytes;
  };
  expect(bytesSentWith(Number.POSITIVE_INFINITY)).toBe(bytesSentWith(null));
});
