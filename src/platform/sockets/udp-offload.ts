/**
 * Linux UDP socket options that Bun does not expose:
 *
 * - Segmentation offload: the kernel or network device splits one buffer into several datagrams.
 * - Receive offload: datagrams that arrive together are joined into one buffer.
 * - Sending a datagram that IP must not fragment.
 *
 * `RUSTY_BOAT_UDP_OFFLOAD=off` disables both offloads, for drivers that implement them incorrectly.
 */
import { libc } from "../libc.ts";

type SocketOption = { readonly level: number; readonly name: number };

const udpSegment: SocketOption = { level: 17, name: 103 };
const udpGro: SocketOption = { level: 17, name: 104 };
const ipMtuDiscover: SocketOption = { level: 0, name: 10 };
const ipv6MtuDiscover: SocketOption = { level: 41, name: 23 };
/**
 * Values for IP_MTU_DISCOVER. With `want`, the default, a datagram larger than the known MTU is
 * fragmented. With `always`, it is rejected.
 */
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

  /**
   * Returns the offload controls for a socket. Returns null on systems other than Linux, or if the
   * C library cannot be loaded.
   */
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

  /**
   * Calls `send` with segmentation offload enabled, then disables the offload again. If the offload
   * stayed enabled, some kernels would reject even short datagrams. `send` must not throw.
   */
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

  /**
   * Sets the MTU discovery mode. An IPv6 socket needs both options, because it can also send to
   * IPv4 addresses.
   */
  #setMtuDiscovery(value: number): void {
    this.#set(ipMtuDiscover, value);
    if (this.#isIpv6) this.#set(ipv6MtuDiscover, value);
  }
}
