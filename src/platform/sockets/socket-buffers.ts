/**
 * The size of the buffers of a UDP socket.
 *
 * The default receive buffer holds fewer than a hundred full datagrams, and the kernel silently drops the rest. In the send
 * buffer, datagrams wait for seconds if a host of the local network does not answer. One such host can fill the default size,
 * and then nothing is sent to any other host. On macOS, the default also refuses datagrams above 9,216 bytes.
 */

export const bufferBytes = 4 << 20;

/** Room for the largest datagram. */
const bufferBytesMin = 64 << 10;

export type ReceiveBuffer =
  | { readonly kind: "enlarged"; readonly bytes: number }
  | { readonly kind: "default"; readonly reason: string };

/** Linux reduces a size above its limit. macOS can refuse it, so smaller ones are tried. Returns whether `trySize` took one. */
export function setLargestBuffer(trySize: (bytes: number) => boolean): boolean {
  for (let bytes = bufferBytes; bytes >= bufferBytesMin; bytes /= 2)
    if (trySize(bytes)) return true;
  return false;
}
