/**
 * Linux UDP socket options that the runtimes do not expose:
 *
 * - Segmentation offload: the kernel or network device splits one buffer into several datagrams.
 * - Receive offload: datagrams that arrive together are joined into one buffer.
 * - Sending a datagram that IP must not fragment.
 *
 * `RUSTY_BOAT_UDP_OFFLOAD=off` disables both offloads, for drivers that implement them incorrectly.
 */
import { type OutgoingDatagram, splitSegments } from "../../base/network.ts";

/** The function of the C library that sets the options. Each runtime loads it in its own way. */
export type OptionSetter = {
  setsockopt(descriptor: number, level: number, name: number, value: Int32Array, bytes: 4): number;
};

/** How a runtime passes buffers to the kernel. */
export type DatagramSender = {
  /** Sends the datagrams, and returns how many were rejected. */
  readonly sendAll: (datagrams: readonly OutgoingDatagram[]) => number;
  /**
   * Sends buffers until the kernel rejects one, and returns how many were sent. It must not queue a
   * buffer, because the offload is disabled again when it returns, and it must not throw.
   */
  readonly trySend: (datagrams: readonly OutgoingDatagram[]) => number;
};

export const isOffloadAllowed = (): boolean => process.env["RUSTY_BOAT_UDP_OFFLOAD"] !== "off";

/**
 * Returns the size of the segments into which the kernel must split the buffer, or 0 if the buffer
 * is a single datagram.
 */
export const segmentBytesOf = ({ bytes, segmentBytes = 0 }: OutgoingDatagram): number =>
  bytes.length > segmentBytes ? segmentBytes : 0;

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
    this.canSegment = isOffloadAllowed() && set(udpSegment, 0);
  }

  /**
   * Returns the offload controls for a socket. Returns null on systems other than Linux, or without
   * the C library.
   */
  static open(
    library: OptionSetter | null,
    descriptor: number,
    { isIpv6 }: { readonly isIpv6: boolean },
  ): UdpOffload | null {
    if (process.platform !== "linux" || library === null || descriptor < 0) return null;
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
   * Sends datagrams with support for segmentation and MTU probes, and returns how many were rejected.
   * Both features need options that apply to the whole socket. The options are therefore set once for
   * each run of consecutive datagrams that need the same settings.
   */
  send({ sendAll, trySend }: DatagramSender, datagrams: readonly OutgoingDatagram[]): number {
    let rejected = 0;
    for (let from = 0, to = 1; from < datagrams.length; from = to++) {
      const first = datagrams[from]!;
      const segmentBytes = segmentBytesOf(first);
      const isAlike = (other: OutgoingDatagram): boolean =>
        segmentBytesOf(other) === segmentBytes && other.isMtuProbe === first.isMtuProbe;
      while (to < datagrams.length && isAlike(datagrams[to]!)) to += 1;
      const run = to - from === datagrams.length ? datagrams : datagrams.slice(from, to);
      // Do not count a rejected MTU probe as a failure. The rejection only means that the probe was
      // too large.
      if (first.isMtuProbe) this.#withoutFragments(() => sendAll(run));
      else if (segmentBytes === 0) rejected += sendAll(run);
      else {
        const sentCount = this.#withSegments(segmentBytes, () => trySend(run));
        // The send buffer is full, the device or route does not support segmentation, or the kernel
        // has reported an error from an earlier send. Send the rest as individual datagrams.
        if (sentCount < run.length)
          rejected += sendAll(run.slice(sentCount).flatMap(splitSegments));
      }
    }
    return rejected;
  }

  /**
   * Calls `send` with segmentation offload enabled, then disables the offload again. If the offload
   * stayed enabled, some kernels would reject even short datagrams. `send` must not throw.
   */
  #withSegments<T>(segmentBytes: number, send: () => T): T {
    this.#set(udpSegment, segmentBytes);
    const result = send();
    this.#set(udpSegment, 0);
    return result;
  }

  #withoutFragments(send: () => void): void {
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
