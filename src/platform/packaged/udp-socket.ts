/**
 * The npm package's implementation of the `#udp-socket` import. On Bun it avoids `node:dgram`,
 * which loses the next datagram after a send to a closed port. A single dead node would otherwise
 * cut off communication with the other nodes.
 */
import { openUdpSocket as openOnBun } from "../udp-socket.ts";

export const openUdpSocket: typeof openOnBun = (listen, events) =>
  process.versions.bun === undefined
    ? (require("./dgram-socket.ts") as typeof import("./dgram-socket.ts")).openUdpSocket(
        listen,
        events,
      )
    : openOnBun(listen, events);
