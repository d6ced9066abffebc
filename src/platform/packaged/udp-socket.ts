/**
 * The npm package's implementation of the `#udp-socket` import. It avoids `node:dgram` on Bun,
 * where a send to a closed port causes the next datagram to be lost, so that one dead node would
 * cut off the others.
 */
import { openUdpSocket as openOnBun } from "../udp-socket.ts";

export const openUdpSocket: typeof openOnBun = (listen, events) =>
  process.versions.bun === undefined
    ? (require("./dgram-socket.ts") as typeof import("./dgram-socket.ts")).openUdpSocket(
        listen,
        events,
      )
    : openOnBun(listen, events);
