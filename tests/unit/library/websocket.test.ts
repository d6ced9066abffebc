/** Tests opening a WebSocket connection. */
import { expect, test } from "bun:test";
import { connect } from "../../../src/index.ts";
import { decodeFrame, WebSocketNetwork } from "../../../src/platform/websocket-network.ts";

test("connecting to a server with an unexpected greeting fails with a 'not a gateway' error", async () => {
  for (const greeting of ["hello", "null", '{"nodes":["x"],"datagramBytesMax":1200}']) {
    using server = Bun.serve({
      ...{ hostname: "127.0.0.1", port: 0 },
      fetch: (request, self) => (self.upgrade(request) ? undefined : new Response("")),
      websocket: { open: (socket) => void socket.send(greeting), message: () => undefined },
    });
    const connected = connect({ nodes: `ws://127.0.0.1:${server.port}` });
    await expect(connected).rejects.toMatchObject({
      ...{ code: "unreachable", applied: "no" },
      message: expect.stringContaining("not a cluster gateway"),
    });
  }
});

test("a datagram sent before the connection opens is still delivered", async () => {
  const { promise: received, resolve } = Promise.withResolvers<Uint8Array>();
  using server = Bun.serve({
    ...{ hostname: "127.0.0.1", port: 0 },
    fetch: (request, self) => (self.upgrade(request) ? undefined : new Response("")),
    websocket: { message: (_, frame) => resolve(new Uint8Array(frame as Buffer)) },
  });
  const network = new WebSocketNetwork([`ws://127.0.0.1:${server.port}`], {
    onDatagram: () => undefined,
  });
  network.send([{ to: { host: "10.0.0.1", port: 7101 }, bytes: Uint8Array.of(7) }]);
  expect(decodeFrame(await received)).toEqual({
    node: "10.0.0.1:7101",
    datagram: Uint8Array.of(7),
  });
  network.close();
});
