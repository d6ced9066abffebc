/**
 * Enlarges the kernel buffers of a UDP socket, because the default sizes are too small.
 *
 * The default receive buffer holds fewer than a hundred full datagrams, and the kernel silently
 * drops any further datagrams.
 *
 * The send buffer holds on to datagrams for seconds if their destination is an unresponsive host on
 * the local network. A single such host can fill a default-sized send buffer and thereby block
 * sends to all other hosts. On macOS, the default send buffer also rejects datagrams larger than
 * 9,216 bytes.
 */

export const bufferBytes = 4 << 20;

/** The smallest buffer size worth trying, which is just enough for the largest datagram. */
const bufferBytesMin = 64 << 10;

export type ReceiveBuffer =
  | { readonly kind: "enlarged"; readonly bytes: number }
  | { readonly kind: "default"; readonly reason: string };

/**
 * Calls `trySize` with smaller and smaller buffer sizes until a size is accepted. Returns false if
 * every size is rejected. Several attempts may be needed on macOS, which can reject a size above
 * its limit. Linux silently caps such a size instead.
 */
export function setLargestBuffer(trySize: (bytes: number) => boolean): boolean {
  for (let bytes = bufferBytes; bytes >= bufferBytesMin; bytes /= 2)
    if (trySize(bytes)) return true;
  return false;
}
