/**
 * Tests the operator's commands over a link with a long round-trip time, and over a link that drops
 * everything.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  executable,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

const roundTripMs = 200;
const host = "127.0.0.1";
const nodePort = await freePorts();
const [relayPort, deadPort] = [nodePort + 1, nodePort + 2];
const folder = temporaryFolder();
const sockets = [];
let node: Bun.Subprocess;

async function openSocket(port: number, data): Promise<Bun.udp.Socket<"buffer">> {
  sockets.push(await Bun.udpSocket({ hostname: host, port, socket: { data, error() {} } }));
  return sockets.at(-1);
}

function sendLater(socket, bytes: Uint8Array, port: number): void {
  const copy = Uint8Array.from(bytes);
  setTimeout(() => {
    try {
      socket.send(copy, port, host);
    } catch {
      // The receiver has exited.
    }
  }, roundTripMs / 2);
}

beforeAll(async () => {
  await buildExecutable();
  const toNode = new Map();
  await openSocket(relayPort, async (relay, bytes, clientPort) => {
    if (!toNode.has(clientPort))
      toNode.set(
        clientPort,
        Bun.udpSocket({
          hostname: host,
          socket: { data: (_, reply) => sendLater(relay, reply, clientPort), error() {} },
        }).then((socket) => sockets.push(socket) && socket),
      );
    sendLater(await toNode.get(clientPort), bytes, nodePort);
  });
  await openSocket(deadPort, () => {});
  const addresses = [`--listen=${host}:${nodePort}`, `--advertise=${host}:${relayPort}`];
  node = Bun.spawn(
    [executable, "node", "--id=1", "--insecure", `--data=${join(folder, "node")}`, ...addresses],
    {
      stderr: "ignore",
    },
  );
});

afterAll(async () => {
  node.kill();
  await node.exited;
  for (const socket of sockets) socket.close();
});

const run = (port: number, ...words: string[]) =>
  runExecutable(["cluster", ...words, `--nodes=${host}:${port}`]);

test("membership commands work over a high-latency link", async () => {
  const results = await Promise.all([
    run(relayPort, "transfer", "1", "--timeout=60s"),
    run(relayPort, "remove", "1", "--timeout=60s", "--json"),
  ]);
  expect(results[0]).toMatchObject({
    exit: 0,
    stdout: expect.stringContaining("node1 is the leader"),
  });
  expect(results[1].stderr).toContain("last-voter");
});

test("a command waits for unresponsive nodes until --timeout, which defaults to 5 s", async () => {
  const ended = [];
  const commands = [
    ["upgrade", "--timeout=10s"],
    ["upgrade"],
    ["transfer", "1", "--timeout=100ms"],
  ];
  await Promise.all(
    commands.map(async (words) => {
      expect((await run(deadPort, ...words)).exit).toBe(3);
      ended.push(words);
    }),
  );
  expect(ended).toEqual(commands.toReversed());
});
