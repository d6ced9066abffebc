/**
 * A program for Node.js that sends bursts between two of the package's sockets. It prints the sizes of
 * the buffers that have arrived, whether their bytes are intact, and whether `node:ffi` is loaded.
 */
import { openUdpSocket } from "../../../src/platform/packaged/dgram-socket.ts";
import { streamCodes } from "../../../src/protocol/datagram.ts";

const {
  listen = "127.0.0.1",
  from = listen,
  to = listen,
  lengths = [2500, 2500],
  segmentBytes = 1200,
  isAtOnce = false,
  /** Only send to this port, or only receive on it. */
  port = 0,
  role = "both",
} = JSON.parse(process.argv[2] ?? "{}");

const bursts: Uint8Array[] = lengths.map((length: number, at: number) => {
  const bytes = Uint8Array.from({ length }, (_, offset) => (offset + at) % 251);
  bytes[3] = streamCodes.stream;
  return bytes;
});
const received: Uint8Array[] = [];
let receivedBytes = 0;
let onReceived = (): void => {};
const untilReceived = (bytes: number): Promise<void> =>
  new Promise((resolve) => {
    onReceived = () => void (receivedBytes >= bytes && resolve());
    onReceived();
  });
const onDatagram = (_: unknown, bytes: Uint8Array): void => {
  received.push(bytes);
  receivedBytes += bytes.length;
  onReceived();
};

const receiver =
  role === "sender"
    ? null
    : await openUdpSocket({ host: listen, port }, { acceptsJoined: true, onDatagram });
if (role === "receiver") process.stderr.write("listening\n");
else {
  const sender = await openUdpSocket({ host: from, port: 0 }, { onDatagram() {} });
  const address = { host: to, port: receiver?.address.port ?? port };
  let sentBytes = 0;
  for (const bytes of bursts) {
    sender.send([{ to: address, bytes, segmentBytes }]);
    sentBytes += bytes.length;
    if (!isAtOnce) await untilReceived(sentBytes);
    // With `--expose-gc`, this shows that the loaded functions outlive a collection.
    globalThis.gc?.();
  }
  // A sender alone runs until it is killed, so that its queue can drain.
  if (receiver === null) await new Promise(() => {});
  await untilReceived(sentBytes);
  sender.close();
}
const expected = Buffer.concat(bursts);
await untilReceived(expected.length);
receiver!.close();
process.stdout.write(
  JSON.stringify({
    sizes: received.map(({ length }) => length),
    isIntact: Buffer.concat(received).equals(expected),
    hasFfi: (process as { moduleLoadList?: string[] }).moduleLoadList!.includes("NativeModule ffi"),
  }),
);
