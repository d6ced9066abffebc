/**
 * The UDP socket that the npm package uses for clients and embedded nodes on Node.js and Deno. This
 * socket works like the socket in platform/udp-socket.ts, but lacks the options that need the C
 * library. packaged/udp-socket.ts chooses between the two implementations at run time.
 */

import { createSocket, type Socket, type SocketOptions } from "node:dgram";
import { lookup } from "node:dns";
import { isIP } from "node:net";
import type { Address } from "../../base/address.ts";
import { errorCode } from "../../base/error.ts";
import { listenError } from "../listen-error.ts";
import { hostToBind } from "../local-hosts.ts";
import { HostResolver, resolveAddress } from "../resolve-host.ts";
import { PortProbes } from "../sockets/port-probe.ts";
import { bufferBytes, type ReceiveBuffer, setLargestBuffer } from "../sockets/socket-buffers.ts";
import type { SocketEvents, UdpSocket } from "../udp-socket.ts";

/** Opens a UDP socket bound to `listen`. Port 0 selects any free port. */
export async function openUdpSocket(listen: Address, events: SocketEvents): Promise<UdpSocket> {
  // Resolve a host name first, because its address determines the socket's address family.
  const local = (await resolveAddress({ ...listen, host: hostToBind(listen.host) })) ?? listen;
  const isIpv6 = local.host.includes(":");
  const socket = createSocket({ type: isIpv6 ? "udp6" : "udp4", lookup: createLookup(local.host) });
  await bind(socket, local);
  const probes = new PortProbes((address) => events.onConnectionRefused?.(address));
  let refused = 0;
  const onError = (error: unknown): void => {
    refused += 1;
    if (errorCode(error) === "ECONNREFUSED") events.onConnectionRefused?.();
  };
  socket.on("message", (bytes, { address, port }) =>
    events.onDatagram(
      { host: isIpv6 ? address.replace(/^::ffff:(?=.*\.)/, "") : address, port },
      bytes,
    ),
  );
  socket.on("error", onError);
  return {
    address: { host: local.host, port: socket.address().port },
    receiveBuffer: enlargeBuffers(socket),
    refused: () => refused,
    probePort: probes.probe,
    close() {
      probes.close();
      socket.close();
    },
    send(datagrams) {
      for (const { to, bytes, isForUnauthenticated } of datagrams) {
        const host = isIpv6 && isIP(to.host) === 4 ? `::ffff:${to.host}` : to.host;
        try {
          // While the send buffer is full, the runtime queues datagrams without limit, so we
          // enforce a limit here. Deno does not report the queue size.
          const waitingBytes = socket.getSendQueueSize?.() ?? 0;
          if (waitingBytes > (isForUnauthenticated ? 0 : bufferBytes)) refused += 1;
          // Without a callback, which would cost a `process.nextTick`, a failed send is a lost datagram.
          else socket.send(Buffer.from(bytes), to.port, host);
        } catch (error) {
          // `send` throws for port 0, which can happen when we reply to a datagram whose source
          // port was 0.
          onError(error);
        }
      }
    },
  };
}

/**
 * Returns a `lookup` function that resolves destinations synchronously. The default lookup is
 * asynchronous even for numeric addresses, so a datagram sent just before `close` would be lost. It
 * would also ask the name server once for each datagram to a host name.
 */
function createLookup(localHost: string): NonNullable<SocketOptions["lookup"]> {
  const resolver = new HostResolver();
  const localFamily = isIP(localHost);
  return (host, options, callback) => {
    const family = isIP(host);
    if (family !== 0) return callback(null, host, family);
    // The name to listen on could not be resolved. The runtime's error says why.
    if (host === localHost) return lookup(host, options, callback);
    const numeric = resolver.addressesOf(host).find((one) => isIP(one) === localFamily);
    const error = numeric === undefined ? new Error(`${host} has no known address`) : null;
    callback(error, numeric ?? "", localFamily);
  };
}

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

function enlargeBuffers(socket: Socket): ReceiveBuffer {
  const enlarge = (method: "setRecvBufferSize" | "setSendBufferSize"): boolean =>
    setLargestBuffer((bytes) => {
      try {
        socket[method](bytes);
        return true;
      } catch {
        return false;
      }
    });
  enlarge("setSendBufferSize");
  return enlarge("setRecvBufferSize")
    ? { kind: "enlarged", bytes: socket.getRecvBufferSize() }
    : { kind: "default", reason: "the runtime cannot set it" };
}
