/**
 * The UDP socket that the npm package uses for clients and embedded nodes on Node.js and Deno. This
 * socket works like the socket in platform/udp-socket.ts. Of the options that need the C library, it
 * has only the offloads (dgram-offload.ts). packaged/udp-socket.ts chooses between the two implementations at run time.
 */

import { createSocket, type Socket, type SocketOptions } from "node:dgram";
import { lookup } from "node:dns";
import { isIP } from "node:net";
import type { Address } from "../../base/address.ts";
import { freeBytes } from "../../base/bytes.ts";
import { errorCode } from "../../base/error.ts";
import { type OutgoingDatagram, splitSegments } from "../../base/network.ts";
import { listenError } from "../listen-error.ts";
import { hostToBind } from "../local-hosts.ts";
import { HostResolver, resolveAddress } from "../resolve-host.ts";
import { PortProbes } from "../sockets/port-probe.ts";
import { bufferBytes, type ReceiveBuffer, setLargestBuffer } from "../sockets/socket-buffers.ts";
import { segmentBytesOf } from "../sockets/udp-offload.ts";
import type { SocketEvents, UdpSocket } from "../udp-socket.ts";
import { type DgramOffload, isPartOfBurst, openOffload } from "./dgram-offload.ts";

/** Opens a UDP socket bound to `listen`. Port 0 selects any free port. */
export async function openUdpSocket(listen: Address, events: SocketEvents): Promise<UdpSocket> {
  // Resolve a host name first, because its address determines the socket's address family.
  const local = (await resolveAddress({ ...listen, host: hostToBind(listen.host) })) ?? listen;
  const isIpv6 = local.host.includes(":");
  const numericHostOf = createResolver(isIP(local.host));
  const socket = createSocket({
    type: isIpv6 ? "udp6" : "udp4",
    lookup: createLookup(local.host, numericHostOf),
  });
  await bind(socket, local);
  const probes = new PortProbes((address) => events.onConnectionRefused?.(address));
  let refused = 0;
  const onError = (error: unknown): void => {
    refused += 1;
    if (errorCode(error) === "ECONNREFUSED") events.onConnectionRefused?.();
  };
  /** It is loaded at the first burst that is sent or received, and is null if it is unavailable. */
  let offload: DgramOffload | null | undefined;
  const loadOffload = (): DgramOffload | null => {
    if (offload === undefined)
      offload = openOffload(socket, {
        acceptsJoined: events.acceptsJoined === true,
        numericHostOf,
      });
    return offload;
  };
  socket.on("message", (bytes, { address, port }) => {
    if (offload === undefined && isPartOfBurst(bytes)) loadOffload();
    events.onDatagram(
      { host: isIpv6 ? address.replace(/^::ffff:(?=.*\.)/, "") : address, port },
      bytes,
    );
    if (events.keepsBytes === false) freeBytes(bytes);
  });
  socket.on("error", onError);
  const sendAll = (datagrams: readonly OutgoingDatagram[]): void => {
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
  };
  return {
    acceptsSegments: true,
    address: { host: local.host, port: socket.address().port },
    receiveBuffer: enlargeBuffers(socket),
    refused: () => refused,
    probePort: probes.probe,
    close() {
      // The descriptor's number can be reused from now on.
      offload = null;
      probes.close();
      socket.close();
    },
    send(datagrams) {
      if (!datagrams.some(isBurst)) sendAll(datagrams);
      else if (loadOffload() === null) sendAll(datagrams.flatMap(splitBurst));
      else offload!.send(sendAll, datagrams);
    },
  };
}

const isBurst = (datagram: OutgoingDatagram): boolean => segmentBytesOf(datagram) > 0;

const splitBurst = (datagram: OutgoingDatagram): readonly OutgoingDatagram[] =>
  isBurst(datagram) ? splitSegments(datagram) : [datagram];

/**
 * Returns a `lookup` function that resolves destinations synchronously. The default lookup is
 * asynchronous even for numeric addresses, so a datagram sent just before `close` would be lost. It
 * would also ask the name server once for each datagram to a host name.
 */
function createLookup(
  localHost: string,
  numericHostOf: NumericHostOf,
): NonNullable<SocketOptions["lookup"]> {
  return (host, options, callback) => {
    // The name to listen on could not be resolved. The runtime's error says why.
    if (host === localHost && isIP(host) === 0) return lookup(host, options, callback);
    const numeric = numericHostOf(host);
    const error = numeric === undefined ? new Error(`${host} has no known address`) : null;
    callback(error, numeric ?? "", isIP(numeric ?? localHost));
  };
}

type NumericHostOf = (host: string) => string | undefined;

/** Returns a function that looks up the known address of a name in this address family. */
function createResolver(family: number): NumericHostOf {
  const resolver = new HostResolver();
  return (host) =>
    isIP(host) === 0 ? resolver.addressesOf(host).find((one) => isIP(one) === family) : host;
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
