/**
 * The UDP socket of the library on Node.js and Deno, with as much of udp-socket.ts as a client uses. The build of the library replaces
 * that file by this one (scripts/build/library.ts).
 */
import { createSocket, type Socket, type SocketOptions } from "node:dgram";
import { lookup } from "node:dns";
import { isIP } from "node:net";
import { type Address, formatAddress } from "../base/address.ts";
import { errorCode, errorMessage } from "../base/error.ts";
import type { Network } from "../base/network.ts";
import type { SocketEvents } from "./udp-socket.ts";

const bufferBytes = 4 << 20;

/** Port 0 selects any free port. */
export async function openUdpSocket(listen: Address, events: SocketEvents): Promise<Network> {
  const socket = createSocket({
    type: listen.host.includes(":") ? "udp6" : "udp4",
    lookup: lookupName,
  });
  await bind(socket, listen);
  enlargeBuffers(socket);
  const onError = (error: Error | null): void => {
    if (errorCode(error) === "ECONNREFUSED") events.onConnectionRefused?.();
  };
  socket.on("message", (bytes, { address, port }) =>
    events.onDatagram({ host: address.replace(/^::ffff:(?=.*\.)/, ""), port }, bytes),
  );
  socket.on("error", onError);
  return {
    address: { host: listen.host, port: socket.address().port },
    close: () => socket.close(),
    send(datagrams) {
      // A copy, because the runtime keeps a datagram while the send buffer is full.
      for (const { to, bytes } of datagrams)
        socket.send(Buffer.from(bytes), to.port, to.host, onError);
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
    socket.once("error", (error) =>
      reject(
        new Error(`cannot listen on ${formatAddress({ host, port })}: ${errorMessage(error)}`),
      ),
    );
    socket.bind({ address: host, port, exclusive: true }, () => {
      socket.removeAllListeners("error");
      resolve();
    });
  });

/** The default holds fewer than a hundred full datagrams. */
function enlargeBuffers(socket: Socket): void {
  try {
    socket.setRecvBufferSize(bufferBytes);
    socket.setSendBufferSize(bufferBytes);
  } catch {
    // The client retries the requests whose responses are dropped.
  }
}
