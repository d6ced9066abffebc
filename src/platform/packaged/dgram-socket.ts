/**
 * The UDP socket of the npm package on Node.js and Deno, for its clients and its embedded nodes. It is udp-socket.ts without the
 * options that need the C library. The build of the library adds the choice between the two (scripts/build/library.ts).
 */
import { createSocket, type Socket, type SocketOptions } from "node:dgram";
import { lookup } from "node:dns";
import { isIP } from "node:net";
import type { Address } from "../../base/address.ts";
import { errorCode, errorMessage } from "../../base/error.ts";
import { listenError } from "../listen-error.ts";
import type { SocketEvents, UdpSocket } from "../udp-socket.ts";

const bufferBytes = 4 << 20;

/** Port 0 selects any free port. */
export async function openUdpSocket(listen: Address, events: SocketEvents): Promise<UdpSocket> {
  const isIpv6 = listen.host.includes(":");
  const socket = createSocket({ type: isIpv6 ? "udp6" : "udp4", lookup: lookupName });
  await bind(socket, listen);
  let refused = 0;
  const onError = (error: unknown): void => {
    if (error !== null) refused += 1;
    if (errorCode(error) === "ECONNREFUSED") events.onConnectionRefused?.();
  };
  socket.on("message", (bytes, { address, port }) =>
    events.onDatagram({ host: address.replace(/^::ffff:(?=.*\.)/, ""), port }, bytes),
  );
  socket.on("error", onError);
  return {
    address: { host: listen.host, port: socket.address().port },
    receiveBuffer: enlargeBuffers(socket),
    refused: () => refused,
    close: () => socket.close(),
    send(datagrams) {
      for (const { to, bytes, isForUnauthenticated } of datagrams) {
        const host = isIpv6 && isIP(to.host) === 4 ? `::ffff:${to.host}` : to.host;
        try {
          // The runtime keeps datagrams without a limit while the send buffer is full. Deno does not tell how many.
          const waitingBytes = socket.getSendQueueSize?.() ?? 0;
          if (waitingBytes > (isForUnauthenticated ? 0 : bufferBytes)) refused += 1;
          else socket.send(Buffer.from(bytes), to.port, host, onError);
        } catch (error) {
          // A received datagram can have the source port 0, to which nothing can be sent.
          onError(error);
        }
      }
    },
  };
}

/** Without this function, numeric addresses are looked up too. Then a datagram that is sent directly before `close` is lost. */
const lookupName: NonNullable<SocketOptions["lookup"]> = (host, options, callback) => {
  const family = isIP(host);
  if (family === 0) lookup(host, options, callback);
  else callback(null, host, family);
};

const bind = (socket: Socket, { host, port }: Address): Promise<void> =>
  new Promise((resolve, reject) => {
    socket.once("error", (error) => {
      socket.close();
      reject(listenError({ host, port }, error));
    });
    socket.bind({ address: host, port, exclusive: true }, () => {
      socket.removeAllListeners("error");
      resolve();
    });
  });

/** The default holds fewer than a hundred full datagrams. */
function enlargeBuffers(socket: Socket): UdpSocket["receiveBuffer"] {
  try {
    socket.setRecvBufferSize(bufferBytes);
    socket.setSendBufferSize(bufferBytes);
    return { kind: "enlarged", bytes: socket.getRecvBufferSize() };
  } catch (error) {
    return { kind: "default", reason: errorMessage(error) };
  }
}
