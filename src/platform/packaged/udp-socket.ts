/**
 * The npm package's implementation of the `#udp-socket` import. Bun's `node:dgram` has a bug: each
 * send to a closed port causes the next datagram to be lost. A single dead node would then cut off
 * communication with the other nodes, so this module avoids `node:dgram` on Bun.
 */
import { openUdpSocket as openOnBun } from "../udp-socket.ts";

export const openUdpSocket: typeof openOnBun = (listen, events) =>
  process.versions.bun === undefined
    ? (require("./dgram-socket.ts") as typeof import("./dgram-socket.ts")).openUdpSocket(
        listen,
        events,
      )
    : openOnBun(listen, events);
