/** Tests that a client moves on to the next gateway, no matter how its connection fails. */
import { expect, test } from "bun:test";
import {
  encodeFrame,
  readGreeting,
  WebSocketNetwork,
} from "../../../src/platform/websocket-network.ts";
import { SimClock } from "../../../src/simulator/clock.ts";

/**
 * The ways in which a socket can fail after it is created. As in the real runtimes, a socket
 * reports its state through events.
 */
const behaviors: Record<string, (socket: FakeSocket) => void> = {
  "error-without-close": (socket) => socket.emit("error"),
  "close-without-error": (socket) => socket.emit("close"),
  "error-and-close": (socket) => socket.emit("error", "close"),
  "handshake-hangs": () => undefined,
  "silent-when-open": (socket) => socket.open(),
  "error-when-open": (socket) => {
    socket.open();
    socket.emit("error");
  },
  throws: () => undefined,
};

class FakeSocket extends EventTarget {
  readonly OPEN = 1;
  readonly bufferedAmount = 0;
  readyState = 0;
  echoes = false;
  isClosed = false;

  emit(...names: readonly string[]): void {
    for (const name of names) this.dispatchEvent(new Event(name));
  }

  open(): void {
    this.readyState = this.OPEN;
    this.emit("open");
  }

  receive(data: unknown): void {
    this.dispatchEvent(new MessageEvent("message", { data }));
  }

  send(frame: Uint8Array): void {
    if (this.echoes) queue.push(() => this.receive(frame.slice().buffer));
  }

  /**
   * Closes the socket. As in Node.js 22, closing a socket that is still connecting emits an error.
   */
  close(): void {
    this.isClosed = true;
    if (this.readyState === 0) this.emit("error");
  }
}

const queue: (() => void)[] = [];

/**
 * Returns a fake runtime in which a URL's host name selects an entry of `behaviors`. Sockets to any
 * other host work normally.
 */
function fakeRuntime() {
  const clock = new SimClock();
  const sockets: FakeSocket[] = [];
  const open = (url: string): WebSocket => {
    const { hostname } = new URL(url);
    if (hostname === "throws") throw new Error("the page may not open this URL");
    const socket = new FakeSocket();
    sockets.push(socket);
    socket.echoes = !(hostname in behaviors);
    clock.after(1, () => (behaviors[hostname] ?? (() => socket.open()))(socket));
    return socket as unknown as WebSocket;
  };
  return { clock, open, sockets };
}

const datagram = { to: { host: "10.0.0.1", port: 7101 }, bytes: Uint8Array.of(7) };

/** Starts a client whose `run` method sends a datagram every 200 ms. */
function start(...hosts: readonly string[]) {
  const runtime = fakeRuntime();
  const client = { ...runtime, received: 0 };
  const events = { onDatagram: () => void client.received++ };
  const network = new WebSocketNetwork(
    hosts.map((host) => `ws://${host}`),
    events,
    runtime,
  );
  const run = (ms: number): void => {
    for (let passed = 0; passed < ms; passed += 200) {
      network.send([datagram]);
      for (const deliver of queue.splice(0)) deliver();
      runtime.clock.advance(200);
    }
  };
  return Object.assign(client, { network, run });
}

test.each(Object.keys(behaviors))(
  "%s: the client switches to the next gateway within half the default timeout and stays there",
  (name) => {
    const client = start(name, "works");
    client.run(2400);
    expect(client.received).toBeGreaterThan(0);
    client.run(60_000);
    expect(client.sockets.map(({ isClosed }) => isClosed)).toEqual(
      name === "throws" ? [false] : [true, false],
    );
  },
);

test.each(Object.keys(behaviors))("%s: reading the greeting fails with a reason", async (name) => {
  const runtime = fakeRuntime();
  const greeting = readGreeting([`ws://${name}`], runtime);
  runtime.clock.advance(5000);
  await expect(greeting).rejects.toMatchObject({ errors: [expect.any(Error)] });
});

test("a working connection that goes silent is replaced, and its late messages are ignored", () => {
  const client = start("works");
  client.run(10_000);
  const first = client.sockets[0]!;
  first.echoes = false;
  client.run(2400);
  expect(client.sockets.length).toBe(2);
  const { received } = client;
  first.receive(encodeFrame("10.0.0.1:7101", datagram.bytes).buffer);
  first.emit("close");
  client.clock.advance(10_000);
  expect([client.received, client.sockets.length]).toEqual([received, 2]);
});

test("an idle connection stays open, even after a datagram that gets no response", () => {
  const client = start("works");
  client.run(1000);
  client.sockets[0]!.echoes = false;
  client.network.send([datagram]);
  client.clock.advance(600_000);
  expect(client.sockets.length).toBe(1);
});

test("reconnection attempts continue at a limited rate until the client is closed", () => {
  const client = start("error-without-close");
  client.run(60_000);
  const attempts = client.sockets.length;
  expect(attempts).toBeWithin(30, 40);
  client.network.close();
  client.clock.advance(60_000);
  expect(client.sockets.length).toBe(attempts);
});

test("each new connection that goes silent is replaced as quickly as the first one", () => {
  const client = start("works");
  for (let lost = 0; lost < 8; lost++) {
    client.run(1000);
    client.sockets.at(-1).echoes = false;
    client.run(2400);
    expect(client.sockets).toHaveLength(lost + 2);
  }
});

test("a connection stays open even if nothing is ever sent", () => {
  const client = start("works");
  client.clock.advance(600_000);
  expect(client.sockets.map(({ isClosed }) => isClosed)).toEqual([false]);
});
