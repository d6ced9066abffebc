/** A fake shared folder whose socket connections exist only in memory. */
import { mock } from "bun:test";
import { EventEmitter } from "node:events";
import { Frames } from "../../../src/embedded/sharing/frames.ts";
import { enter, findServingProcess } from "../../../src/embedded/sharing/greeting.ts";
import { Guests } from "../../../src/embedded/sharing/guests.ts";
import { NodeNetwork } from "../../../src/embedded/thread-network.ts";
import * as disks from "../../../src/platform/disk.ts";
import * as journals from "../../../src/platform/locks/journal-lock.ts";
import * as sockets from "../../../src/platform/locks/socket-lock.ts";
import * as secrets from "../../../src/platform/secret-file.ts";
import { settle, stub, stubTime, track } from "../../support/harness/stubs.ts";

export const place = { folder: "/no/folder", node: 2, needsProof: false };
export const { signal } = new AbortController();

/**
 * Returns two connected fake sockets. Events are held back until the receiving socket has
 * listeners.
 */
export function socketPair() {
  const pair = [new EventEmitter(), new EventEmitter()];
  const emit = (end, ...event) =>
    end.listenerCount("close") > 0
      ? queueMicrotask(() => end.emit(...event))
      : end.once("newListener", () => queueMicrotask(() => end.emit(...event)));
  function destroy() {
    for (const end of pair) emit(Object.assign(end, { destroyed: true }), "close");
  }
  return pair.map((end, at) =>
    Object.assign(end, {
      writableLength: 0,
      destroy,
      write: (bytes) => emit(pair[1 - at], "data", bytes),
    }),
  );
}

/**
 * Creates a fake shared folder. Each connection attempt consumes the next item of `answers`, which
 * is a lock state such as "free", an error to throw, or a function that accepts the socket. Once
 * `answers` is empty, `guests` accepts the connections.
 */
export function folder(answers = [], { isServing = true } = {}) {
  const network = new NodeNetwork();
  const guests = new Guests(place, network);
  const access = { hasPort: false, cluster: 7 };
  const host = { welcome: () => ({ access, backup: "own" }), adopt: mock(async () => false) };
  if (isServing) guests.admit(host);
  if (isServing) guests.admitOpeners();
  const connections = [];
  const time = stubTime();
  stub(AbortSignal, "timeout", (ms) => {
    const ending = new AbortController();
    setTimeout(() => ending.abort(), ms);
    return ending.signal;
  });
  stub(sockets, "connectToHolder", async () => {
    const answer = answers.shift() ?? guests.accept;
    if (answer instanceof Error) throw answer;
    if (typeof answer === "string") return answer;
    const [near, far] = socketPair();
    connections.push(near);
    answer(far);
    return near;
  });
  stub(journals, "isSealed", (_, node) => node > 1);
  stub(secrets, "findSecretFile", () => "key");
  const list = stub(disks, "listFolder", () => ["node1.log", "node2.log", "node3.log"]);
  async function visit(opener = undefined) {
    const serving = await findServingProcess(place, signal);
    const welcome = track(enter(serving, place, signal, opener));
    await settle();
    return { welcome, leave: () => settle(serving.frames.close()) };
  }
  const states = () =>
    connections.map(({ destroyed }) => (destroyed ? "closed" : "open")).join(" ");
  return { network, guests, host, access, answers, connections, time, list, visit, states };
}

export const closes = (socket) => socket.destroy();
export const silent = () => {};
export const challenge = "a".repeat(32);
export const says = (hello) => (socket) =>
  new Frames(socket).sendMessage({ version: 1, challenge, ...hello });
