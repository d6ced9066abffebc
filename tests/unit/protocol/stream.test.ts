/**
 * Tests a channel's stream on simulated network paths: delivery, throughput, and the effect on
 * other traffic.
 */
import { describe, expect, spyOn, test } from "bun:test";
import { noDeadline } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { streamLimits } from "../../../src/protocol/stream/packets.ts";
import { streamBudgets } from "../../../src/protocol/stream/streams.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { bodyOf, type End, Path, wideLink } from "./stream-path.ts";

const mebibyte = 1 << 20;
const sumsOf = (bodies: readonly Uint8Array[]) =>
  bodies.map((body) => `${body.length} ${Bun.hash.crc32(body)}`);
const arrivedAt = (end: End) => sumsOf(end.streamed.map(({ body }) => body));

/** Starts two servers and streams one message, so that the round-trip time has been measured. */
function start(options = {}) {
  const path = new Path(options);
  const [one, two] = path.servers();
  one.stream(two, [bodyOf(1)]);
  path.runUntil(() => one.statusOf(two).pendingBytes === 0);
  two.streamed.length = 0;
  return { path, one, two };
}

describe("message delivery", () => {
  test.each(sampled([1, 2, 3, 4, 5, 6], 5))(
    "messages arrive once, in order and intact in both directions, despite loss, duplication and reordering (seed %d)",
    (seed) => {
      const random = seededRandom(seed);
      const { path, one, two } = start({ seed });
      Object.assign(path.options, { loss: 0.04 * seed, duplicates: 0.1, jitterMs: 30 });
      const bodies = Array.from({ length: 60 }, (_, at) =>
        bodyOf(random.below([3, 1200, 2400, 20_000][random.below(4)]), at),
      );
      for (const body of bodies) {
        one.stream(two, [body]);
        two.stream(one, [body]);
        path.clock.advance(random.below(5));
      }
      path.runUntil(() => one.statusOf(two).pendingBytes + two.statusOf(one).pendingBytes === 0);
      expect(arrivedAt(two)).toEqual(sumsOf(bodies));
      expect(arrivedAt(one)).toEqual(sumsOf(bodies));
    },
  );

  test("messages arrive intact even if a datagram or packet boundary splits a header or tag", () => {
    const { path, one, two } = start();
    const bodies = [];
    for (let length = 1140; length < 1190; length++) {
      bodies.push(bodyOf(length), bodyOf(8 * 1181 - 1200 + length), bodyOf(0));
      one.stream(two, bodies.slice(-3, -2));
      one.stream(two, bodies.slice(-2));
    }
    path.runUntil(() => two.streamed.length === bodies.length);
    expect(arrivedAt(two)).toEqual(sumsOf(bodies));
  });

  test("a delivered message is freed, and so are its encrypted and decrypted packets", () => {
    const { path, one, two } = start();
    // Warm up the stream, because packets grow as long as none are lost.
    one.stream(two, [bodyOf(2 * mebibyte)]);
    path.runUntil(() => two.streamed.pop() !== undefined);
    const { transfer } = ArrayBuffer.prototype;
    let freedBytes = 0;
    using _ = spyOn(ArrayBuffer.prototype, "transfer").mockImplementation(function (length) {
      freedBytes += this.byteLength;
      return transfer.call(this, length);
    });
    const bodies = [bodyOf(mebibyte), bodyOf(10), bodyOf(mebibyte, 1)];
    one.stream(two, bodies);
    path.runUntil(() => two.streamed.length === bodies.length);
    expect(arrivedAt(two)).toEqual(sumsOf(bodies));
    expect(freedBytes / (2 * mebibyte)).toBeWithin(3, 3.01);
  });

  test("a message of the maximum size arrives, and a larger one is dropped and counted", () => {
    const { path, one, two } = start();
    const largest = bodyOf(streamLimits.messageBytesMax);
    one.stream(two, [new Uint8Array(largest.length + 1), largest]);
    path.runUntil(() => two.streamed.length > 0);
    expect(arrivedAt(two)).toEqual(sumsOf([largest]));
    expect(one.dropped).toEqual(["unsent-stream-full"]);
  });

  test("if the last message is lost, it is retransmitted after little more than a round trip", () => {
    const { path, one, two } = start();
    for (let count = 0; count < 20; count++) {
      one.stream(two, [bodyOf(9)]);
      path.clock.advance(40);
    }
    path.options.loss = 1;
    one.stream(two, [bodyOf(100)]);
    path.options.loss = 0;
    expect(path.runUntil(() => two.streamed.length === 21)).toBeLessThan(50);
  });

  test("small messages share acknowledgments, and an idle stream has no timer running", () => {
    const { path, one, two } = start({ roundTripMs: 2 });
    const before = two.sent.datagrams;
    for (let count = 0; count < 100; count++) {
      one.stream(two, [bodyOf(9)]);
      path.clock.advance(1);
    }
    path.clock.advance(streamBudgets.silenceMsMax);
    expect(two.sent.datagrams - before).toBeLessThanOrEqual(11);
    expect([one, two].map(({ channels }) => channels.nextDeadline)).toEqual([
      noDeadline,
      noDeadline,
    ]);
    expect(one.dropped).toEqual([]);
  });

  test("the status reports when the oldest pending message was queued, and unsent messages can be canceled", () => {
    const { path, one, two } = start();
    const firstAt = path.clock.now();
    one.stream(two, [bodyOf(mebibyte, 1)]);
    path.clock.advance(1);
    one.stream(two, [bodyOf(mebibyte, 2)]);
    expect(one.statusOf(two).pendingSince).toBe(firstAt);
    one.statusOf(two).cancelUnsent();
    one.stream(two, [bodyOf(7)]);
    path.runUntil(() => one.statusOf(two).pendingSince === noDeadline);
    expect(arrivedAt(two)).toEqual(sumsOf([bodyOf(mebibyte, 1), bodyOf(7)]));
  });
});

describe("throughput and congestion control", () => {
  const link = { bytesPerMs: 25_000 };
  const shareOf = (mebibytes: number, ms: number, bytesPerMs: number) =>
    (mebibytes * mebibyte) / ms / bytesPerMs;

  test("sending 1 MiB between servers takes less than three round trips, even the first time", () => {
    const { one, two } = start();
    expect(one.transfer(two, 1)).toBeLessThan(60);
  });

  test.each([0, 0.01])(
    "at a loss rate of %d, the stream uses most of the link's bandwidth with little overhead",
    (loss) => {
      const { one, two } = start({ loss, bottleneck: link });
      const ms = one.transfer(two, 10);
      expect(shareOf(10, ms, link.bytesPerMs)).toBeGreaterThan(0.7);
      expect(one.sent.bytes / (10 * mebibyte)).toBeLessThan(1.1);
    },
  );

  test("bursts grow on a lossless path", () => {
    const { one, two } = start({ roundTripMs: 2 });
    one.transfer(two, 2);
    const before = two.sent.datagrams;
    const numbers = one.packetCount;
    Object.assign(one.sent, { buffers: 0, datagrams: 0 });
    one.transfer(two, 2);
    expect(one.packetCount - numbers).toBeLessThan((2 * mebibyte) / 50_000);
    expect(two.sent.datagrams - before).toBeLessThan(40);
    expect(one.sent.buffers).toBeLessThan(one.sent.datagrams / 20);
  });

  /** Sends heartbeats during a transfer and returns the latency of each one. */
  function heartbeatDelays({ path, one, two }, mebibytes: number): number[] {
    const sentAt = [];
    two.datagrams.length = 0;
    one.transfer(two, mebibytes, () => {
      if (path.clock.now() < (sentAt.at(-1) ?? 0) + 60) return;
      sentAt.push(path.clock.now());
      one.ping(two);
    });
    path.clock.advance(1000);
    expect(two.datagrams).toHaveLength(sentAt.length);
    return two.datagrams.map(({ at }, index) => at - sentAt[index]);
  }

  test("on a slow link with a deep queue, heartbeat latency stays below an election timeout and soon drops to a few round trips", () => {
    const delays = heartbeatDelays(start({ bottleneck: { bytesPerMs: 1250 } }), 3);
    expect(Math.max(...delays)).toBeLessThan(500);
    expect(Math.max(...delays.slice(-15))).toBeLessThan(80);
  });

  test("a link with a shallow queue is well used and causes few retransmissions", () => {
    const { one, two } = start({ bottleneck: { bytesPerMs: 1250, queueBytes: 30_000 } });
    const ms = one.transfer(two, 3);
    expect(shareOf(3, ms, 1250)).toBeGreaterThan(0.8);
    expect(one.sent.bytes / (3 * mebibyte)).toBeLessThan(1.3);
  });

  test("a queue that is smaller than the minimum window does not overflow for long", () => {
    const bottleneck = { bytesPerMs: 125, queueBytes: 9600 };
    const { path, one, two } = start({ roundTripMs: 2, bottleneck });
    const bodies = Array(60).fill(bodyOf(6000));
    const send = () => {
      two.streamed.length = 0;
      one.sent.bytes = 0;
      one.stream(two, bodies);
      return path.runUntil(() => two.streamed.length === bodies.length);
    };
    send();
    expect(send()).toBeLessThan((1.2 * 360_000) / 125);
    expect(one.sent.bytes).toBeLessThan(1.5 * 360_000);
    const gaps = two.streamed.slice(1).map(({ at }, index) => at - two.streamed[index].at);
    expect(Math.max(...gaps)).toBeLessThan(400);
    path.queues.bottleneck = wideLink;
    send();
    expect(send()).toBeLessThan(40);
  });

  test("the send rate adapts when the link slows down and when it speeds up again", () => {
    const ends = start({ bottleneck: { bytesPerMs: 5000 } });
    const { path, one, two } = ends;
    one.transfer(two, 2);
    path.queues.bottleneck = { ...wideLink, bytesPerMs: 1000 };
    expect(Math.max(...heartbeatDelays(ends, 4).slice(-10))).toBeLessThan(100);
    path.queues.bottleneck = { ...wideLink, bytesPerMs: 5000 };
    one.transfer(two, 3);
    expect(shareOf(2, one.transfer(two, 2), 5000)).toBeGreaterThan(0.7);
  });

  test("after an idle period, the window adapts to a longer round-trip time", () => {
    const { path, one, two } = start({ roundTripMs: 1, bottleneck: { bytesPerMs: 5000 } });
    one.transfer(two, 2);
    path.clock.advance(2000);
    path.options.roundTripMs = 100;
    expect(one.transfer(two, 1)).toBeLessThan(600);
  });
});

describe("datagram size discovery", () => {
  test.each([
    [1200, 1200],
    [1400, 1352],
    [1472, 1472],
    [9000, 8952],
  ])(
    "on a path that silently drops datagrams over %d bytes, the stream settles on %d bytes",
    (datagramBytesMax, found) => {
      const { one, two } = start({ bottleneck: { datagramBytesMax } });
      one.transfer(two, 1);
      expect(one.sent.largest).toBe(found);
    },
  );

  test("if the path later starts dropping large datagrams, the stream falls back to small ones and continues", () => {
    const { path, one, two } = start();
    one.transfer(two, 1);
    path.queues.bottleneck = { ...wideLink, datagramBytesMax: 1200 };
    expect(one.transfer(two, 1)).toBeLessThan(500);
  });

  test("a lower size limit is detected even if every message is smaller than the previous limit", () => {
    const { path, one, two } = start({ bottleneck: { datagramBytesMax: 9000 } });
    one.transfer(two, 1);
    path.clock.advance(100);
    path.queues.bottleneck = wideLink;
    const times = Array.from({ length: 12 }, () => {
      one.stream(two, [bodyOf(4000)]);
      return path.runUntil(() => one.statusOf(two).pendingBytes === 0);
    });
    expect(times.at(-1)).toBeLessThanOrEqual(31);
  });
});

describe("outages", () => {
  test("a canceled stream sends nothing until it hears from the other process again", () => {
    const { path, one, two } = start();
    path.options.loss = 1;
    one.stream(two, [bodyOf(100)]);
    one.statusOf(two).cancelUnsent();
    const before = one.sent.datagrams;
    path.clock.advance(5000);
    expect(one.sent.datagrams).toBe(before);
    path.options.loss = 0;
    two.ping(one);
    expect(path.runUntil(() => two.streamed.length === 1)).toBeLessThan(50);
  });

  test("after a partition, the stream resumes as soon as any datagram arrives", () => {
    const { path, one, two } = start();
    path.options.loss = 1;
    one.stream(two, [bodyOf(50_000)]);
    path.clock.advance(5100);
    expect(one.sent.datagrams).toBeLessThan(70);
    path.options.loss = 0;
    two.ping(one);
    expect(path.runUntil(() => two.streamed.length === 1)).toBeLessThan(120);
  });

  test("a silent channel is closed and its messages are discarded, and a new channel works", () => {
    const { path, one, two } = start();
    path.options.loss = 1;
    one.stream(two, [bodyOf(50_000)]);
    path.clock.advance(streamBudgets.silenceMsMax + 1);
    expect(one.dropped).toEqual(["stream-failed"]);
    expect(one.statusOf(two).pendingBytes).toBe(0);
    path.options.loss = 0;
    one.connect(two);
    one.stream(two, [bodyOf(9)]);
    path.clock.advance(100);
    expect(arrivedAt(two)).toEqual(sumsOf([bodyOf(9)]));
  });

  test("a restarted process does not receive messages that were sent to its predecessor", () => {
    const { path, one, two } = start();
    one.stream(two, [bodyOf(9)]);
    path.runUntil(() => two.streamed.length === 1);
    two.stop();
    const restarted = path.start(2);
    path.clock.advance(200);
    one.connect(restarted);
    one.stream(restarted, [bodyOf(5)]);
    path.clock.advance(2 * streamBudgets.silenceMsMax);
    expect(arrivedAt(restarted)).toEqual(sumsOf([bodyOf(5)]));
  });
});

describe("memory", () => {
  /** Starts a node and `count` clients, each with an open channel to the node. */
  function withClients(count: number) {
    const path = new Path({ roundTripMs: 2 });
    const node = path.start(1);
    const clients = Array.from({ length: count }, (_, at) => path.start(10 + at, { node: 0 }));
    for (const client of clients) client.connect(node);
    return { path, node, clients };
  }
  const large = new Uint8Array(mebibyte);

  test("data queued for unresponsive clients is capped per client and in total, and delays only large messages to others, by a second", () => {
    const { path, node, clients } = withClients(10);
    path.options.loss = 1;
    for (const client of clients) node.stream(client, Array(10).fill(large));
    const pending = clients.map((client) =>
      Math.floor(node.statusOf(client).pendingBytes / mebibyte),
    );
    expect(pending).toEqual([7, 7, 7, 7, 7, 7, 7, 7, 7, 1]);
    for (const client of clients) client.stop();
    path.options.loss = 0;
    const late = path.start(99, { node: 0 });
    late.connect(node);
    node.stream(late, [large, bodyOf(3000)]);
    path.clock.advance(streamBudgets.crowdedSilenceMsMax);
    node.stream(late, [large]);
    path.clock.advance(100);
    expect(late.streamed.map(({ body }) => body.length)).toEqual([3000, mebibyte]);
  });

  test("clients that stall in the middle of a message delay another client by only a second or two", () => {
    const { path, node, clients } = withClients(65);
    const [last, ...others] = clients;
    for (const client of others) {
      client.stream(node, [large]);
      client.stop();
    }
    path.clock.advance(10);
    last.stream(node, [large]);
    const ms = path.runUntil(() => node.streamed.length === 1);
    expect(ms).toBeGreaterThan(streamBudgets.crowdedSilenceMsMax - 20);
    expect(ms).toBeLessThan(2500);
  });
});
