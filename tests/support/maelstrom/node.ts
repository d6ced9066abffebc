/**
 * A Maelstrom node. It consists of a complete server (replica, journal, files, ReplicaDriver) and a
 * ClientCore that forwards the requests from Maelstrom's clients to the leader. Datagrams are sent
 * as Maelstrom messages instead of over UDP, so Maelstrom can delay and drop them.
 *
 * The node at index i in the sorted list of names has ID i + 1. The port in an address identifies
 * the endpoint: port i + 1 is the node's server, and port 1000 + i + 1 is its client.
 *
 *   {"type": "datagram", "from": 2, "to": 1001, "bytes": "<base64>"}
 */

import type { Address } from "../../../src/base/address.ts";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { crc32 } from "../../../src/base/checksum.ts";
import { addMs, type Millis, noDeadline, nodeId } from "../../../src/base/ids.ts";
import type { OutgoingDatagram } from "../../../src/base/network.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import type { RequestHandle, RequestResult } from "../../../src/client/request.ts";
import type { Operation } from "../../../src/operations/command.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { ReplicaDriver } from "../../../src/platform/replica-driver.ts";
import { randomId, systemClock, systemRandom } from "../../../src/platform/system.ts";
import type { Endpoint } from "../../../src/protocol/datagram.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import type { RaftTiming } from "../../../src/raft/state.ts";
import { Replica } from "../../../src/replica/replica.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import type { JsonObject } from "./protocol.ts";
import { parseRequest, responseTo } from "./workload.ts";

/** These timeouts are shorter than in production, so that even a short test sees many elections. */
const timing: RaftTiming = { heartbeatMs: 40, electionMsMin: 400, electionMsMax: 800 };

const limits = {
  datagramBytesMax: 60_000,
  /** Request deadline. It is below one second, the minimum time that Maelstrom's clients wait. */
  answerMs: 800,
  nodesMax: 999,
} as const;

const clientPorts = 1000;
const host = "127.0.0.1";

export type NodeOptions = {
  readonly name: string;
  readonly names: readonly string[];
  /** The folder that stores the journal. */
  readonly folder: string;
  readonly send: (to: string, body: JsonObject) => void;
  readonly log: (sentence: string) => void;
  readonly onStopped: (error: unknown) => void;
};

export class MaelstromNode {
  readonly #options: NodeOptions;
  readonly #names: readonly string[];
  /** This node's 1-based position in the sorted list of names. */
  readonly #number: number;
  readonly #driver: ReplicaDriver;
  readonly #core: ClientCore;
  readonly #serverChannel: SecureChannels;
  readonly #clientChannel: SecureChannels;
  readonly #waiting = new Map<RequestHandle, (result: RequestResult) => void>();
  #timerAt: Millis = noDeadline;
  #cancelTimer: () => void = () => {};

  constructor(options: NodeOptions) {
    this.#options = options;
    this.#names = [...new Set(options.names)].sort();
    this.#number = this.#names.indexOf(options.name) + 1;
    must(
      this.#number > 0 && this.#names.length <= limits.nodesMax ? "fits" : null,
      "the list of names contains the node's own name",
    );
    const cluster = 1 + crc32(encodeUtf8(this.#names.join("\n")));
    const openChannel = (port: number, me: Endpoint): SecureChannels =>
      new SecureChannels({
        ...{ me, keys: wellKnownKeys, random: systemRandom() },
        streams: { sizes: { base: 1200, max: 1200 }, acceptsSegments: false },
        transmit: (datagrams) => this.#forward(port, datagrams),
      });
    const incarnation = randomId();
    this.#clientChannel = openChannel(clientPorts + this.#number, {
      cluster: 0,
      node: 0,
      incarnation,
    });
    const { driver, me } = this.#startServer(cluster);
    this.#driver = driver;
    this.#serverChannel = openChannel(this.#number, me);
    const nodes = this.#names.map((_, at) => ({ id: nodeId(at + 1), address: serverOf(at + 1) }));
    const coreOptions = {
      nodes,
      cluster,
      datagramBytesMax: limits.datagramBytesMax,
      random: systemRandom(),
    };
    this.#core = new ClientCore(coreOptions, systemClock.now());
  }

  /** Handles a message other than `init`. The response, if any, is sent later. */
  receive(src: string, body: JsonObject): void {
    if (body["type"] === "datagram") return this.#receiveDatagram(src, body);
    const parsed = parseRequest(body);
    if (parsed.kind === "answer") return this.#respond(src, body, parsed.body);
    const { operation } = parsed;
    this.#submit(operation, (result) => this.#respond(src, body, responseTo(operation, result)));
  }

  stop(): void {
    this.#driver.stop();
    this.#cancelTimer();
  }

  #startServer(cluster: number): { readonly driver: ReplicaDriver; readonly me: Endpoint } {
    const { folder, log, onStopped } = this.#options;
    const ids = this.#names.map((_, at) => nodeId(at + 1));
    const me = nodeId(this.#number);
    const disk = new FileDisk(folder, (synced) => driver.push(synced));
    const { journal, recovered } = openJournal({
      restore: storeDefinition().restore,
      disk,
      node: me,
      cluster,
      create: {
        incarnation: randomId(),
        configuration: { voters: ids, outgoing: [], learners: [] },
      },
    });
    const settings = {
      ...{ me, timing, datagramBytesMax: limits.datagramBytesMax },
      ...recovered.identity,
      addresses: new Map(ids.map((id) => [id, serverOf(id)])),
      preVote: true,
    };
    const [random, now] = [systemRandom(), systemClock.now()];
    const replica = new Replica({
      definition: storeDefinition(),
      settings,
      journal,
      recovered,
      random,
      now,
    });
    const driver = new ReplicaDriver({
      replica,
      clock: systemClock,
      disk,
      send: (datagrams) => this.#serverChannel.send(systemClock.now(), datagrams),
      log: ({ text }) => log(text),
      onStopped,
    });
    return { driver, me: recovered.identity };
  }

  #submit(operation: Operation, onResult: (result: RequestResult) => void): void {
    const now = systemClock.now();
    const deadline = addMs(now, limits.answerMs);
    const request = { operation, consistency: "linearizable", deadline, retryOf: null } as const;
    this.#waiting.set(this.#core.submit(request, now), onResult);
    this.#flush();
  }

  #respond(to: string, request: JsonObject, body: JsonObject): void {
    const id = request["msg_id"];
    if (id !== undefined) this.#options.send(to, { ...body, in_reply_to: id });
  }

  /**
   * Handles a datagram from another node. Drops it if its source port does not belong to `src`, the
   * node that sent the message.
   */
  #receiveDatagram(src: string, { from, to, bytes }: JsonObject): void {
    if (typeof from !== "number" || typeof to !== "number" || typeof bytes !== "string") return;
    if (this.#nameAt(from) !== src) return;
    this.#deliver(from, to, new Uint8Array(Buffer.from(bytes, "base64")));
  }

  #deliver(from: number, to: number, bytes: Uint8Array): void {
    const address = addressOf(from);
    const now = systemClock.now();
    if (to === this.#number) {
      for (const datagram of this.#serverChannel.receive(now, address, bytes))
        this.#driver.onDatagram(datagram);
    } else if (to === clientPorts + this.#number) {
      for (const datagram of this.#clientChannel.receive(now, address, bytes))
        this.#core.receive(datagram, now);
      this.#flush();
    }
  }

  /**
   * Sends datagrams through Maelstrom's network, or delivers them directly if they are addressed to
   * this node.
   */
  #forward(from: number, datagrams: readonly OutgoingDatagram[]): void {
    for (const { to, bytes } of datagrams) {
      const name = this.#nameAt(to.port);
      if (name === this.#options.name) {
        const own = bytes.slice();
        queueMicrotask(() => this.#deliver(from, to.port, own));
      } else if (name !== null) {
        const text = Buffer.from(bytes).toString("base64");
        this.#options.send(name, { type: "datagram", from, to: to.port, bytes: text });
      }
    }
  }

  #nameAt(port: number): string | null {
    return this.#names[(port % clientPorts) - 1] ?? null;
  }

  #flush(): void {
    const { datagrams, completed, wakeAt } = this.#core.drainOutput();
    this.#clientChannel.send(systemClock.now(), datagrams);
    for (const { handle, result } of completed) {
      const onResult = this.#waiting.get(handle);
      this.#waiting.delete(handle);
      onResult?.(result);
    }
    if (this.#timerAt <= wakeAt) return;
    this.#cancelTimer();
    this.#timerAt = wakeAt;
    this.#cancelTimer = systemClock.scheduleAt(wakeAt, () => {
      this.#timerAt = noDeadline;
      this.#core.tick(systemClock.now());
      this.#flush();
    });
  }
}

const addressOf = (port: number): Address => ({ host, port });
const serverOf = (number: number): Address => addressOf(number);
