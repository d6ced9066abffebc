/** `#udp-socket` in the npm package. On Bun, `node:dgram` loses the datagram that follows one to a closed port, so one dead node would cut off the others. */
import { openUdpSocket as openOnBun } from "../udp-socket.ts";

export const openUdpSocket: typeof openOnBun = (listen, events) =>
  process.versions.bun === undefined
    ? (require("./dgram-socket.ts") as typeof import("./dgram-socket.ts")).openUdpSocket(
        listen,
        events,
      )
    : openOnBun(listen, events);
