/** Tests the counters of a UDP socket. */
import { expect, test } from "bun:test";
import { openUdpSocket } from "../../../src/platform/udp-socket.ts";

test("every datagram that the kernel rejects is counted, both within a call and across calls", async () => {
  const socket = await openUdpSocket({ host: "127.0.0.1", port: 0 }, { onDatagram() {} });
  const tooLarge = { to: socket.address, bytes: new Uint8Array(70_000) };
  // A path MTU probe splits the datagrams of one call into separate runs.
  const probe = { to: socket.address, bytes: new Uint8Array(1), isMtuProbe: true };
  socket.send([tooLarge, probe, tooLarge]);
  socket.send([tooLarge]);
  const refused = socket.refused();
  socket.close();
  expect(refused).toBe(3);
});
