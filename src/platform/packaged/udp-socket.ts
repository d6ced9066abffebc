/**
 * The npm package's implementation of the `#udp-socket` import. It avoids `node:dgram` on Bun,
 * because there each send to a closed port causes the next datagram to be lost. With that bug, a
 * single dead node would cut off communication with the other nodes.
 */
import { openUdpSocket as openOnBun } from "../udp-socket.ts";

export const openUdpSocket: typeof openOnBun = (listen, events) =>
  process.versions.bun === undefined
    ? (require("./dgram-socket.ts") as typeof import("./dgram-socket.ts")).openUdpSocket(
        listen,
        events,
      )
    : openOnBun(listen, events);
