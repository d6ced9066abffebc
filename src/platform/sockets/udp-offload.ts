/**
 * Linux UDP socket options that the runtimes do not expose:
 *
 * - Segmentation offload: the kernel or network device splits one buffer into several datagrams.
 * - Receive offload: datagrams that arrive together are joined into one buffer.
 * - Sending a datagram that IP must not fragment.
 *
 * A sandbox such as gVisor accepts options that it ignores, so an option counts as supported only if
 * it can be read back. Each stream also tests its own path (protocol/stream/segmentation.ts).
 * `RUSTY_BOAT_UDP_OFFLOAD=off` disables both offloads, for drivers that implement them incorrectly.
 */
import { datagramBytesDefault, type OutgoingDatagram, splitSegments } from "../../base/network.ts";

/** The C library's functions for socket options. Each runtime loads them in its own way. */
export type OptionFunctions = {
  setsockopt(descriptor: number, level: number, name: number, value: Int32Array, bytes: 4): number;
  getsockopt(
    descriptor: number,
    level: number,
    name: number,
    value: Int32Array,
    bytes: Uint32Array,
  ): number;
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
  readonly canForbidFragments: boolean;
  readonly #library: OptionFunctions;
  readonly #descriptor: number;
  /** An IPv6 socket needs both options, because it can also send to IPv4 addresses. */
  readonly #mtuOptions: readonly SocketOption[];
  readonly #value = new Int32Array(new ArrayBuffer(4));

  private constructor(library: OptionFunctions, descriptor: number, isIpv6: boolean) {
    this.#library = library;
    this.#descriptor = descriptor;
    this.#mtuOptions = isIpv6 ? [ipMtuDiscover, ipv6MtuDiscover] : [ipMtuDiscover];
    const segmentBytes = datagramBytesDefault.network;
    this.canSegment =
      isOffloadAllowed() &&
      this.#withSegments(segmentBytes, () => this.#get(udpSegment)) === segmentBytes;
    this.canForbidFragments = this.#withoutFragments(() =>
      this.#mtuOptions.every((option) => this.#get(option) === mtuDiscovery.always),
    );
  }

  /**
   * Returns the offload controls for a socket. Returns null on systems other than Linux, or without
   * the C library.
   */
  static open(
    library: OptionFunctions | null,
    descriptor: number,
    { isIpv6 }: { readonly isIpv6: boolean },
  ): UdpOffload | null {
    if (process.platform !== "linux" || library === null || descriptor < 0) return null;
    return new UdpOffload(library, descriptor, isIpv6);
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

  #withoutFragments<T>(send: () => T): T {
    for (const option of this.#mtuOptions) this.#set(option, mtuDiscovery.always);
    const result = send();
    for (const option of this.#mtuOptions) this.#set(option, mtuDiscovery.want);
    return result;
  }

  #set({ level, name }: SocketOption, value: number): void {
    this.#value[0] = value;
    this.#library.setsockopt(this.#descriptor, level, name, this.#value, 4);
  }

  /** Returns null if the kernel does not know the option. */
  #get({ level, name }: SocketOption): number | null {
    const value = new Int32Array(1);
    const status = this.#library.getsockopt(
      this.#descriptor,
      level,
      name,
      value,
      Uint32Array.of(4),
    );
    return status === 0 ? value[0]! : null;
  }
}
