/**
 * Runs processes with streams over a simulated network path that has latency, packet loss and a
 * bandwidth bottleneck.
 */
import { formatAddress } from "../../../src/base/address.ts";
import { noDeadline, nodeId } from "../../../src/base/ids.ts";
import { splitSegments } from "../../../src/base/network.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { codes } from "../../../src/protocol/channel/handshake.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import { SimClock } from "../../../src/simulator/clock.ts";
import { SimNetwork } from "../../../src/simulator/network.ts";
import { type Bottleneck, LinkQueues } from "../../support/simulator/bottleneck.ts";
import { bernoulli } from "../../support/simulator/chance.ts";
import { addressOf, cluster, keys } from "./wire.ts";

export type PathOptions = {
  datagramBytes?: number;
  roundTripMs?: number;
  loss?: number;
  duplicates?: number;
  /** The maximum random delay that is added to each datagram, so that datagrams get reordered. */
  jitterMs?: number;
  bottleneck?: Partial<Bottleneck>;
  seed?: number;
  /** A segmented send of more datagrams is lost. With null, the sockets have no offload. */
  segmentsMax?: number | null;
};

export const wideLink: Bottleneck = {
  bytesPerMs: 125_000,
  queueBytes: 4 << 20,
  datagramBytesMax: 1472,
};

export class Path {
  readonly clock = new SimClock();
  readonly network = new SimNetwork(this.clock);
  readonly queues: LinkQueues;
  readonly options: PathOptions;
  readonly #random;

  constructor(options: PathOptions = {}) {
    this.options = options;
    const random = seededRandom(options.seed ?? 1);
    this.#random = random;
    const { segmentsMax = Number.POSITIVE_INFINITY } = options;
    this.network.segmentsMax = segmentsMax;
    this.queues = new LinkQueues({ ...wideLink, ...options.bottleneck });
    this.network.deliveryModel = {
      planDeliveries: (sent, now) => {
        const { roundTripMs = 20, loss = 0, duplicates = 0, jitterMs = 0 } = options;
        const queuedMs = this.queues.pass(sent, now);
        if (queuedMs === null || bernoulli(random, loss)) return [];
        return Array.from({ length: bernoulli(random, duplicates) ? 2 : 1 }, (_, at) => ({
          delayMs: queuedMs + roundTripMs / 2 + (jitterMs * random.below(1000)) / 1000,
          bytes: sent.bytes,
          isDuplicate: at > 0,
        }));
      },
    };
  }

  /** Starts a process on `host`. If `node` is 0, the process is a client. */
  start(host: number, { node = host } = {}) {
    return new End(this, { host, node, random: this.#random });
  }

  /** Starts n1 and n2, and opens a channel between them. */
  servers(): [End, End] {
    const [one, two] = [this.start(1), this.start(2)];
    one.connect(two);
    return [one, two];
  }

  /**
   * Advances the clock until `isDone` returns true, and returns the elapsed milliseconds. Throws
   * after one simulated minute.
   */
  runUntil(isDone: () => boolean): number {
    const startedAt = this.clock.now();
    while (!isDone()) {
      if (this.clock.now() - startedAt > 60_000) throw new Error("not done after a minute");
      this.clock.advance(1);
    }
    return this.clock.now() - startedAt;
  }
}

export class End {
  readonly address;
  readonly node;
  readonly channels: SecureChannels;
  /**
   * The messages received through streams, with their arrival times. All other messages are in
   * `datagrams`.
   */
  readonly streamed = [];
  readonly datagrams = [];
  readonly dropped = [];
  /** Statistics on the outgoing traffic. One buffer can contain several datagrams. */
  readonly sent = { bytes: 0, datagrams: 0, buffers: 0, largest: 0 };
  /** The number of encrypted stream packets that were sent. */
  packetCount = 0;
  #acceptedCount = 0;
  readonly #path: Path;
  readonly #socket;
  #alarm = { at: noDeadline, cancel: () => {} };

  constructor(path: Path, { host, node, random }) {
    const { clock, network } = path;
    this.#path = path;
    this.address = addressOf(host);
    this.node = node === 0 ? 0 : nodeId(node);
    const sizes = { base: path.options.datagramBytes ?? 1200, max: Number.POSITIVE_INFINITY };
    const streams = { sizes, acceptsSegments: network.segmentsMax !== null };
    this.channels = new SecureChannels({
      ...{ me: { cluster, node: this.node, incarnation: 100 + host }, keys, random },
      streams,
      onDropped: (reason) => this.dropped.push(reason),
      transmit: (buffers) => {
        const datagrams = buffers.flatMap(splitSegments);
        this.sent.buffers += buffers.length;
        this.sent.datagrams += datagrams.length;
        this.packetCount += datagrams.filter(
          ({ bytes }) => bytes[3] === 0xf6 && bytes[18] === 0,
        ).length;
        for (const { bytes, isMtuProbe, segmentBytes = bytes.length } of buffers) {
          this.sent.bytes += bytes.length;
          if (!isMtuProbe) this.sent.largest = Math.max(this.sent.largest, segmentBytes);
        }
        this.#socket.send(buffers);
      },
    });
    this.#socket = network.open(this.address, (from, bytes) => {
      if (bytes[3] === codes.accepted) this.#acceptedCount += 1;
      for (const message of this.channels.receive(clock.now(), from, bytes))
        (message.isStreamed ? this.streamed : this.datagrams).push({ ...message, at: clock.now() });
      this.#setAlarm();
    });
  }

  get name(): string {
    return formatAddress(this.address);
  }

  #receiver(other: End) {
    return this.node === 0 ? 0 : other.node;
  }

  #kind(other: End, kinds: readonly [string, string, string]) {
    return kinds[this.node === 0 ? 1 : other.node === 0 ? 2 : 0];
  }

  #send(datagrams): void {
    this.channels.send(this.#path.clock.now(), datagrams);
    this.#setAlarm();
  }

  #setAlarm(): void {
    const at = this.channels.nextDeadline;
    if (at >= this.#alarm.at) return;
    this.#alarm.cancel();
    const cancel = this.#path.clock.scheduleAt(at, () => {
      this.#alarm.at = noDeadline;
      this.#send([]);
    });
    this.#alarm = { at, cancel };
  }

  statusOf(other: End) {
    return this.channels.streamTo(other.address, this.#receiver(other));
  }

  /** Sends a small message that bypasses the stream. */
  ping(other: End): void {
    const kind = this.#kind(other, ["heartbeat", "status-request", "status-response"]);
    this.#send([
      { to: other.address, receiver: this.#receiver(other), kind, body: Uint8Array.of(1) },
    ]);
  }

  connect(other: End): void {
    const before = this.#acceptedCount;
    for (let attempt = 0; this.#acceptedCount === before; attempt++) {
      if (attempt > 100) throw new Error("no channel");
      this.ping(other);
      this.#path.clock.advance(3 * (this.#path.options.roundTripMs ?? 20) + 10);
    }
  }

  stream(other: End, bodies: readonly Uint8Array[], kind = undefined): void {
    const envelope = {
      ...{ to: other.address, receiver: this.#receiver(other), streamedAt: this.#path.clock.now() },
      kind: kind ?? this.#kind(other, ["append-request", "request-batch", "response-batch"]),
    };
    this.#send(bodies.map((body) => ({ ...envelope, body: body.slice() })));
  }

  /**
   * Sends `mebibytes` MiB to `other`, keeping up to 4 MiB queued in the stream. Returns the elapsed
   * milliseconds.
   */
  transfer(other: End, mebibytes: number, eachMs = () => {}): number {
    const end = other.streamed.length + 4 * mebibytes;
    let next = other.streamed.length;
    return this.#path.runUntil(() => {
      for (; next < Math.min(end, other.streamed.length + 16); next++)
        this.stream(other, [quarter]);
      eachMs();
      return other.streamed.length === end;
    });
  }

  stop(): void {
    this.#alarm.cancel();
    this.#socket.close();
  }
}

const quarter = new Uint8Array(1 << 18);

/** Returns a message body in which each byte is derived from its position and from `tag`. */
export function bodyOf(length: number, tag = 0): Uint8Array {
  const body = new Uint8Array(length);
  for (let at = 0; at < length; at++) body[at] = at + (at >> 8) * 7 + tag;
  return body;
}
