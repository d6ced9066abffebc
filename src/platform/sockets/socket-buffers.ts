/**
 * Sizes the kernel buffers of a UDP socket, because the defaults are too small.
 *
 * The default receive buffer holds fewer than a hundred full datagrams, and the kernel silently
 * drops the rest. Datagrams for an unresponsive host on the local network stay in the send buffer
 * for seconds. A single such host can fill a default-sized buffer, which blocks sends to all other
 * hosts. On macOS, the default send buffer also rejects datagrams larger than 9,216 bytes.
 */

export const bufferBytes = 4 << 20;

/** The smallest buffer size worth trying, which is just enough for the largest datagram. */
const bufferBytesMin = 64 << 10;

export type ReceiveBuffer =
  | { readonly kind: "enlarged"; readonly bytes: number }
  | { readonly kind: "default"; readonly reason: string };

/**
 * Calls `trySize` with smaller and smaller buffer sizes until one is accepted, and returns false if
 * none is. Linux silently caps a size that exceeds its limit, but macOS may reject it.
 */
export function setLargestBuffer(trySize: (bytes: number) => boolean): boolean {
  for (let bytes = bufferBytes; bytes >= bufferBytesMin; bytes /= 2)
    if (trySize(bytes)) return true;
  return false;
}
