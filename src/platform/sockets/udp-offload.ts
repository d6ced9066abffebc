/**
 * Options of a UDP socket that Linux has and Bun does not offer: the kernel or the device cuts a buffer into datagrams
 * and joins those that arrive, and a datagram can be sent that IP must not fragment. `RUSTY_BOAT_UDP_OFFLOAD=off` turns
 * the first two off, for drivers that get them wrong.
 */
import { libc } from "../libc.ts";

type SocketOption = { readonly level: number; readonly name: number };

const udpSegment: SocketOption = { level: 17, name: 103 };
const udpGro: SocketOption = { level: 17, name: 104 };
const ipMtuDiscover: SocketOption = { level: 0, name: 10 };
const ipv6MtuDiscover: SocketOption = { level: 41, name: 23 };
/** `want`, the default, fragments what is larger than the known MTU. `always` refuses it. */
const mtuDiscovery = { want: 1, always: 2 } as const;

export class UdpOffload {
  readonly canSegment: boolean;
  readonly #set: (option: SocketOption, value: number) => boolean;
  readonly #isIpv6: boolean;

  private constructor(set: (option: SocketOption, value: number) => boolean, isIpv6: boolean) {
    this.#set = set;
    this.#isIpv6 = isIpv6;
    this.canSegment = process.env["RUSTY_BOAT_UDP_OFFLOAD"] !== "off" && set(udpSegment, 0);
  }

  /** Returns null on other systems, and if the C library cannot be loaded. */
  static open(descriptor: number, { isIpv6 }: { readonly isIpv6: boolean }): UdpOffload | null {
    const library = process.platform === "linux" ? libc() : null;
    if (library === null || descriptor < 0) return null;
    const buffer = new Int32Array(new ArrayBuffer(4));
    return new UdpOffload(({ level, name }, value) => {
      buffer[0] = value;
      return library.setsockopt(descriptor, level, name, buffer, 4) === 0;
    }, isIpv6);
  }

  joinReceived(): void {
    if (this.canSegment) this.#set(udpGro, 1);
  }

  /** The option is reset afterwards, because some kernels refuse even short datagrams with it. `send` must not throw. */
  withSegments<T>(segmentBytes: number, send: () => T): T {
    this.#set(udpSegment, segmentBytes);
    const result = send();
    this.#set(udpSegment, 0);
    return result;
  }

  withoutFragments(send: () => void): void {
    this.#setMtuDiscovery(mtuDiscovery.always);
    send();
    this.#setMtuDiscovery(mtuDiscovery.want);
  }

  /** An IPv6 socket can send to IPv4 addresses too. */
  #setMtuDiscovery(value: number): void {
    this.#set(ipMtuDiscover, value);
    if (this.#isIpv6) this.#set(ipv6MtuDiscover, value);
  }
}
