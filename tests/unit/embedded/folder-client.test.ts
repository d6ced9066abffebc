/** Tests how the CLI connects to an embedded node through the data folder's socket. */

import { afterEach, expect, mock, test } from "bun:test";
import { findFolderNode } from "../../../src/embedded/sharing/folder-client.ts";
import { lacksPosix, posixTest } from "../../support/harness/skip.ts";
import { restoreStubs, settle } from "../../support/harness/stubs.ts";
import { folder, place, says } from "./fake-folder.ts";

afterEach(restoreStubs);

const machine = expect.objectContaining({ openSocket: expect.any(Function) });
const served = {
  cluster: 7,
  isReplaying: false,
  isServing: true,
  source: "the application that has /no/folder open",
};
const unserved = (why) => ({
  id: 2,
  nodes: [{ id: 2, address: { host: "127.0.0.1", port: 0 } }],
  cluster: 0,
  secretFile: "key",
  machine,
  isReplaying: false,
  isServing: false,
  source: `/no/folder, ${why}`,
});

// On Windows, the handshake writes a file into the folder, which does not exist in these tests.
test.skipIf(lacksPosix()).each([
  ["a node without a port", [], { ...served, id: 2, hasPort: false, machine }],
  ["a second node with a port", ["free"], { ...served, id: 3, hasPort: true, machine: null }],
  ["the executable", ["no-socket"], null],
  ["no process", ["free", "free"], unserved("which no application has open")],
  [
    "a node that is still starting",
    [says({})],
    unserved("whose application is suspended or still starting"),
  ],
])("the CLI detects that a folder is held by %s", async (_, answers, expected) => {
  const { time, access, states } = folder(answers);
  access.hasPort = expected?.hasPort;
  const found = await time.finish(findFolderNode(place.folder));
  expect(found && { ...found }).toEqual(expected);
  expect(states()).not.toContain("open");
});

posixTest(
  "if a process opens a free folder while a command is running, the command sees that the node is replaying its log",
  async () => {
    const { guests, host } = folder(["free", "free"], { isServing: false });
    const node = await findFolderNode(place.folder);
    const socket = await node.machine.openSocket(to, listener());
    await settle(socket.send([{ to, bytes: Uint8Array.of(1) }]));
    expect([node.isReplaying, node.source]).toEqual([
      true,
      "/no/folder, whose node is replaying its log",
    ]);
    await settle(guests.admit(host));
    expect([node.isReplaying, node.source]).toEqual([false, served.source]);
    socket.close();
  },
);

test("a folder that is unsealed or unreadable has no embedded node", async () => {
  const { list } = folder();
  list.mockReturnValueOnce(["node1.log"]).mockImplementation(() => {
    throw new Error("EACCES");
  });
  expect([await findFolderNode("a"), await findFolderNode("a")]).toEqual([null, null]);
});

const to = { host: "a", port: 1 };
const listener = () => ({ onDatagram: mock(), onConnectionRefused: mock() });

posixTest(
  "the CLI connects on demand, and reports a refused connection unless the folder has a running node without a port",
  async () => {
    const { network, answers, guests, access, states } = folder(["free", "free"]);
    const echo = await network.openSocket(to, {
      onDatagram: (to, bytes) => echo.send([{ to, bytes }]),
    });
    const events = listener();
    const socket = await (await findFolderNode(place.folder)).machine.openSocket(to, events);
    const send = (byte) => settle(socket.send([{ to, bytes: Uint8Array.of(byte) }]));
    answers.push("free", new Error("EACCES"));
    access.hasPort = true;
    for (const byte of [1, 2, 3]) await send(byte);
    access.hasPort = false;
    for (const byte of [4, 5]) await send(byte);
    expect(states()).toBe("closed open");
    await settle(guests.close());
    await send(6);
    await settle(socket.close());
    expect(events.onDatagram.mock.calls).toEqual(
      [4, 5, 6].map((byte) => [to, Uint8Array.of(byte)]),
    );
    expect(events.onConnectionRefused).toHaveBeenCalledTimes(3);
    expect(states()).toBe("closed closed closed");
  },
);

posixTest("the CLI's socket can be closed before or during the handshake", async () => {
  const { states } = folder(["free", "free", says({})]);
  const { machine } = await findFolderNode(place.folder);
  const events = listener();
  (await machine.openSocket(to, events)).close();
  const socket = await machine.openSocket(to, events);
  await settle(socket.send([{ to, bytes: Uint8Array.of(1) }]));
  await settle(socket.close());
  expect([states(), events.onConnectionRefused.mock.calls]).toEqual(["closed", []]);
});
