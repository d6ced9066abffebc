/** What a UDP socket counts. */
import { expect, test } from "bun:test";
import { openUdpSocket } from "../../../src/platform/udp-socket.ts";

test("the datagrams that the kernel refuses add up, within one call and over several", async () => {
  const socket = await openUdpSocket({ host: "127.0.0.1", port: 0 }, { onDatagram() {} });
  const tooLarge = { to: socket.address, bytes: new Uint8Array(70_000) };
  // A probe of the path's MTU splits the datagrams of a call into separate runs.
  const probe = { to: socket.address, bytes: new Uint8Array(1), isMtuProbe: true };
  socket.send([tooLarge, probe, tooLarge]);
  socket.send([tooLarge]);
  const refused = socket.refused();
  socket.close();
  expect(refused).toBe(3);
});
