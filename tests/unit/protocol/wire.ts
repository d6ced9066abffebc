/** Runs processes with secure channels on a fake network that the test controls. */

import { type Address, formatAddress } from "../../../src/base/address.ts";
import { addMs, type Millis, millis, type NodeId, nodeId } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { DatagramKind, ReceivedDatagram } from "../../../src/protocol/datagram.ts";
import {
  deriveRoleKey,
  keysOf,
  type Role,
  type RoleKeys,
  type Secret,
} from "../../../src/protocol/encryption.ts";
import {
  type DropReason,
  SecureChannels,
  type SecureChannelsOptions,
} from "../../../src/protocol/secure-channels.ts";

export const cluster = 0x0a0b0c0d0e0f;
/** Returns a cluster secret in which every byte is `content`. */
export const secretOf = (content: number): Secret => ({
  kind: "peer",
  bytes: new Uint8Array(32).fill(content),
});
export const keys = keysOf(secretOf(7));
/** Returns the keys of a client that was given only the key for `role`. */
export const keysOfRole = (role: Exclude<Role, "peer">, secret = secretOf(7)): RoleKeys =>
  keysOf({ kind: role, bytes: deriveRoleKey(secret.bytes, role) });
export const addressOf = (host: number): Address => ({ host: `10.0.0.${host}`, port: 7101 });

export type Sent = { readonly from: Address; readonly to: Address; readonly bytes: Uint8Array };

type ProcessOptions = Pick<SecureChannelsOptions, "newEphemeralKey" | "channelsMax"> & {
  readonly node?: number;
  readonly keys?: RoleKeys;
  readonly cluster?: number;
  readonly datagramsMax?: number;
};

export class Process {
  readonly received: ReceivedDatagram[] = [];
  readonly dropped: DropReason[] = [];
  readonly lost: Address[] = [];
  address: Address;
  readonly channel: SecureChannels;
  readonly #wire: Wire;

  constructor(
    wire: Wire,
    options: ProcessOptions & { readonly address: Address; readonly random: Random },
  ) {
    const node = options.node === undefined ? 0 : nodeId(options.node);
    this.#wire = wire;
    this.address = options.address;
    this.channel = new SecureChannels({
      me: { cluster: options.cluster ?? (node === 0 ? 0 : cluster), node, incarnation: 100 + node },
      keys: options.keys ?? keys,
      random: options.random,
      newEphemeralKey: options.newEphemeralKey,
      channelsMax: options.channelsMax,
      ...(options.datagramsMax === undefined ? {} : { datagramsMax: options.datagramsMax }),
      streams: { sizes: { base: 1200, max: 1200 }, acceptsSegments: false },
      transmit: (datagrams) => {
        for (const { to, bytes } of datagrams)
          wire.sent.push({ from: this.address, to, bytes: bytes.slice() });
      },
      onDropped: (reason) => this.dropped.push(reason),
      onChannelLost: (address) => this.lost.push(address),
    });
  }

  /** Sends a datagram whose body is the single byte `content`. */
  send(to: Address, receiver: number, kind: DatagramKind, content = 1): void {
    const body = new Uint8Array([content]);
    const datagram = { to, receiver: receiver as NodeId | 0, kind, body };
    this.channel.send(this.#wire.now, [datagram]);
    // Overwrite the body, because a real sender reuses its buffer.
    body.fill(0);
  }

  stream(to: Address, receiver: number, kind: DatagramKind, body: Uint8Array): void {
    const { now } = this.#wire;
    this.channel.send(now, [
      { to, receiver: receiver as NodeId | 0, kind, body: body.slice(), streamedAt: now },
    ]);
  }

  receive({ from, bytes }: Omit<Sent, "to">): void {
    this.received.push(...this.channel.receive(this.#wire.now, from, bytes));
  }

  get contents(): readonly (number | undefined)[] {
    return this.received.map(({ body }) => body[0]);
  }
}

export class Wire {
  now: Millis = millis(1000);
  /** Datagrams that have not been delivered yet. */
  sent: Sent[] = [];
  /** All datagrams that were delivered. */
  readonly recorded: Sent[] = [];
  readonly random = seededRandom(1);
  readonly #processes = new Map<string, Process>();

  /** Starts a process on `host`, replacing any process that is already running there. */
  start(host: number, options: ProcessOptions = {}): Process {
    const address = addressOf(host);
    const process = new Process(this, { ...options, address, random: this.random });
    this.#processes.set(formatAddress(address), process);
    return process;
  }

  /**
   * Lets the process receive at an additional address. It still sends from its original address.
   */
  addAddress(process: Process, host: number): void {
    this.#processes.set(formatAddress(addressOf(host)), process);
  }

  move(process: Process, host: number): void {
    this.#processes.delete(formatAddress(process.address));
    process.address = addressOf(host);
    this.#processes.set(formatAddress(process.address), process);
  }

  /**
   * Delivers all pending datagrams, including any that are sent in response, unless `isLost` drops
   * them.
   */
  deliver(isLost: (sent: Sent) => boolean = () => false): void {
    while (this.sent.length > 0) {
      const sent = this.sent.shift()!;
      if (isLost(sent)) continue;
      this.recorded.push(sent);
      this.#processes.get(formatAddress(sent.to))?.receive(sent);
    }
  }

  wait(ms: number): void {
    this.now = addMs(this.now, ms);
  }
}
