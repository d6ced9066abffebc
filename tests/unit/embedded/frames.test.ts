/**
 * Tests the framing and the handshake between processes that share a folder, using a fake socket.
 */
import { afterAll, expect, test } from "bun:test";
import { EventEmitter } from "node:events";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Frames, frameLimits } from "../../../src/embedded/sharing/frames.ts";
import { enter, receiveGuest } from "../../../src/embedded/sharing/greeting.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-frames-"));
afterAll(() => rmSync(folder, { recursive: true }));

function open() {
  const socket = Object.assign(new EventEmitter(), {
    destroyed: false,
    writableLength: 0,
    written: [],
    write: (bytes) => socket.written.push(bytes),
    destroy() {
      socket.destroyed = true;
      socket.emit("close");
    },
  });
  return { socket, frames: new Frames(socket) };
}

function header(length: number, kind: number) {
  const bytes = Buffer.from([0, 0, 0, 0, kind]);
  bytes.writeUInt32LE(length);
  return bytes;
}

test("frames are reassembled no matter where the byte stream is split", async () => {
  const sender = open();
  sender.frames.sendDatagrams(Uint8Array.of(1, 2, 3));
  sender.frames.sendMessage({ a: 1 });
  const bytes = Buffer.concat(sender.socket.written);
  for (const size of [1, 2, 7, bytes.length]) {
    const { socket, frames } = open();
    const batches = [];
    frames.onDatagrams = (batch) => batches.push([...batch]);
    for (let at = 0; at < bytes.length; at += size)
      socket.emit("data", bytes.subarray(at, at + size));
    expect([batches, await frames.nextMessage()]).toEqual([[[1, 2, 3]], { a: 1 }]);
  }
});

const { messageBytesMax, waitingBytesMax } = frameLimits;

test.each([
  ["the longest message", header(messageBytesMax, 0), false],
  ["a message that is too long", header(messageBytesMax + 1, 0), true],
  ["the longest batch", header(waitingBytesMax, 1), false],
  ["a batch that is too long", header(waitingBytesMax + 1, 1), true],
  ["an empty frame", header(0, 0), true],
  ["an unknown kind", header(1, 2), true],
  ["a message that is not JSON", Buffer.concat([header(1, 0), Buffer.from("{")]), true],
])("the stream is closed only if a frame is invalid: %s (case %#)", (_, bytes, isClosed) => {
  const { socket, frames } = open();
  frames.onDatagrams = () => {};
  socket.emit("data", bytes);
  expect(socket.destroyed).toBe(isClosed);
});

test("datagrams that arrive before the handshake close the stream, and nothing is read or sent afterward", async () => {
  const { socket, frames } = open();
  socket.emit("data", Buffer.concat([header(1, 1), header(1, 0), Buffer.from("1")]));
  frames.sendMessage({});
  expect([await frames.nextMessage(), socket.written]).toEqual([null, []]);
});

test.each(["error", "end"])("the socket's %s event closes the stream", async (event) => {
  const { socket, frames } = open();
  socket.emit(event);
  expect(Bun.peek(frames.closed)).toBeNull();
});

test("datagrams are dropped if the other process has stopped reading and the send buffer is full", () => {
  const { socket, frames } = open();
  socket.writableLength = waitingBytesMax - 2;
  for (const length of [2, 3]) frames.sendDatagrams(new Uint8Array(length));
  expect(socket.written.map(({ length }) => length)).toEqual([7]);
});

const place = { folder, node: 1, needsProof: true };
const hello = { version: 1, pid: 42, challenge: "c" };
const answering = (message) => ({
  isClosed: false,
  sendMessage() {},
  nextMessage: async () => message,
  close() {
    this.isClosed = true;
  },
});
const { signal } = new AbortController();

test.each([
  [{ ...hello, version: 2 }, "its release uses a different protocol for sharing a folder"],
  [hello, "it has not proven that it has write access to the folder"],
])("a client rejects the owner's greeting %j and explains why", async (hello, reason) => {
  const frames = answering({});
  const { details } = await enter({ frames, hello }, place, signal).catch((error) => error);
  expect(details).toMatchObject({
    code: "folder-locked",
    message: `cannot use the node of process 42 on ${folder}`,
    reason,
    suggestions: ["stop that process"],
  });
  expect([frames.isClosed, readdirSync(folder)]).toEqual([true, []]);
});

test("a client that cannot write its proof of access to the folder reports a permission error", async () => {
  const missing = { ...place, folder: join(folder, "missing") };
  const error = await enter({ frames: answering({}), hello }, missing, signal).catch((e) => e);
  expect(error.details).toMatchObject({
    code: "permission",
    message: `cannot connect to the embedded node of ${missing.folder}`,
    reason: expect.stringContaining("ENOENT"),
    suggestions: ["run this as the user that owns the node's files"],
    effect: "nothing was sent",
  });
});

test("a handshake returns null if it is aborted, or if the other side disconnects or omits a required proof", async () => {
  const frames = answering(null);
  expect(await enter({ frames, hello }, place, AbortSignal.abort())).toBeNull();
  expect([frames.isClosed, readdirSync(folder)]).toEqual([true, []]);
  expect(await receiveGuest(answering(null), place)).toBeNull();
  expect(await receiveGuest(answering({}), place)).toBeNull();
  expect(await receiveGuest(answering({}), { ...place, needsProof: false })).toEqual({});
});
