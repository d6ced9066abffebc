/**
 * An in-process Ethernet switch that connects Linux network interfaces. It can drop and block
 * frames, and it records all UDP datagrams so that they can be replayed. The tests therefore need
 * neither a packet filter nor a packet capture tool.
 */
import { dlopen, FFIType, ptr } from "bun:ffi";
import { assert } from "../../../../src/base/assert.ts";
import type { Random } from "../../../../src/base/random.ts";

const { i32, u32, ptr: pointer } = FFIType;
const libc = () =>
  dlopen("libc.so.6", {
    socket: { args: [i32, i32, i32], returns: i32 },
    bind: { args: [i32, pointer, u32], returns: i32 },
    setsockopt: { args: [i32, i32, i32, pointer, u32], returns: i32 },
    recv: { args: [i32, pointer, u32, i32], returns: i32 },
    send: { args: [i32, pointer, u32, i32], returns: i32 },
    if_nametoindex: { args: [pointer], returns: u32 },
  }).symbols;

/** Socket constants from the Linux headers. */
const linux = {
  ...{ AF_PACKET: 17, SOCK_RAW: 3, ETH_P_ALL: 0x0300, MSG_DONTWAIT: 0x40 },
  ...{ SOL_PACKET: 263, PACKET_IGNORE_OUTGOING: 23, SOL_SOCKET: 1, SO_RCVBUFFORCE: 33 },
} as const;

/** Byte offsets in an Ethernet frame whose IPv4 header has no options. */
const frame = {
  source: 6,
  type: 12,
  ip: 14,
  protocol: 23,
  checksum: 24,
  target: 30,
  udp: 34,
} as const;
const udpProtocol = 17;
const frameBytesMax = 2000;

/** Identifies a host on the switch by the last byte of its MAC address, starting at 1. */
export type Port = number;
type RecordedFrame = { readonly to: Port; readonly bytes: Uint8Array };

export class Switch {
  /** Every UDP datagram that was delivered. */
  readonly recorded: RecordedFrame[] = [];
  /** The blocked links. For example, `1>2` drops all frames from host 1 to host 2. */
  readonly blocked = new Set<string>();
  lossPercent = 0;
  replaysPerMs = 0;
  readonly #libc = libc();
  readonly #sockets = new Map<Port, number>();
  readonly #random: Random;
  readonly #buffer = new Uint8Array(frameBytesMax);
  readonly #timer = setInterval(() => this.#poll(), 1);

  constructor(random: Random) {
    this.#random = random;
  }

  /** Connects an interface in the current network namespace to the switch. */
  connect(port: Port, interfaceName: string): void {
    const { socket, bind, setsockopt, if_nametoindex } = this.#libc;
    const descriptor = socket(linux.AF_PACKET, linux.SOCK_RAW, linux.ETH_P_ALL);
    assert(descriptor >= 0, "the process may open packet sockets");
    const address = new DataView(new ArrayBuffer(20));
    address.setUint16(0, linux.AF_PACKET, true);
    address.setUint16(2, linux.ETH_P_ALL, true);
    address.setUint32(4, if_nametoindex(ptr(Buffer.from(`${interfaceName}\0`))), true);
    const result = bind(descriptor, ptr(new Uint8Array(address.buffer)), address.byteLength);
    assert(result === 0, "the interface exists");
    const options = [
      [linux.SOL_PACKET, linux.PACKET_IGNORE_OUTGOING, 1],
      [linux.SOL_SOCKET, linux.SO_RCVBUFFORCE, 1 << 22],
    ] as const;
    for (const [level, name, value] of options)
      setsockopt(descriptor, level, name, ptr(new Int32Array([value])), 4);
    this.#sockets.set(port, descriptor);
  }

  block(from: readonly Port[], to: readonly Port[]): void {
    for (const one of from) for (const other of to) this.blocked.add(`${one}>${other}`);
  }

  /** Resends a recorded datagram to `address`, the current IP address of its original receiver. */
  replay({ to, bytes }: RecordedFrame, address: readonly number[]): void {
    const copy = bytes.slice();
    copy.set(address, frame.target);
    writeHeaderChecksum(copy);
    this.#send(to, copy, copy.length);
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #poll(): void {
    for (const [from, descriptor] of this.#sockets) {
      for (;;) {
        const length = this.#libc.recv(
          ...([descriptor, ptr(this.#buffer), frameBytesMax, linux.MSG_DONTWAIT] as const),
        );
        if (length <= 0) break;
        this.#forward(from, this.#buffer.subarray(0, length));
      }
    }
  }

  #forward(from: Port, bytes: Uint8Array): void {
    const isUdp =
      bytes[frame.type] === 8 &&
      bytes[frame.type + 1] === 0 &&
      bytes[frame.protocol] === udpProtocol;
    // The sender offloads the UDP checksum to the network card, but there is no card to compute it.
    // Set it to 0, which means "no checksum".
    if (isUdp) bytes.fill(0, frame.udp + 6, frame.udp + 8);
    const receiver = bytes[5]!;
    const targets = this.#sockets.has(receiver) ? [receiver] : [...this.#sockets.keys()];
    for (const to of targets) {
      if (to === from || this.blocked.has(`${from}>${to}`)) continue;
      if (this.#random.below(100) < this.lossPercent) continue;
      if (isUdp) this.recorded.push({ to, bytes: bytes.slice() });
      this.#send(to, bytes, bytes.length);
    }
  }

  #send(to: Port, bytes: Uint8Array, length: number): void {
    const descriptor = this.#sockets.get(to);
    if (descriptor !== undefined)
      this.#libc.send(descriptor, ptr(bytes), length, linux.MSG_DONTWAIT);
  }
}

/**
 * Recomputes the IPv4 header checksum, which is the one's complement of the sum of the header's
 * 16-bit words (RFC 791).
 */
function writeHeaderChecksum(bytes: Uint8Array): void {
  const header = new DataView(bytes.buffer, bytes.byteOffset + frame.ip, 20);
  header.setUint16(frame.checksum - frame.ip, 0);
  let sum = 0;
  for (let at = 0; at < 20; at += 2) sum += header.getUint16(at);
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16);
  header.setUint16(frame.checksum - frame.ip, ~sum & 0xffff);
}
