/** Tests how the web UI recovers when it loses its event feed or the leader. `fetch` is stubbed. */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { BoatError } from "../../../src/library/errors.ts";
import { LiveCluster } from "../../../src/page/live/live-cluster.ts";
import { commandLine, source } from "../../../src/page/state.ts";
import { restoreStubs, settle, stub, stubTime } from "../../support/harness/stubs.ts";
import { feedMessage } from "./hand-recording.ts";

beforeEach(() => {
  globalThis.location = { origin: "http://page.test", pathname: "/" };
});

afterEach(() => {
  restoreStubs();
  delete globalThis.location;
});

function connect(requests = {}, session = {}, listeners = {}) {
  const self = { role: "operator", grants: [{ prefix: "", mode: "write" }] };
  return new LiveCluster(
    { key: "key", self, requests, nodes: null, ...session },
    { onUpdate() {}, ...listeners },
  );
}

test("a suggested command names the data folder, or has placeholders if the folder is unknown", () => {
  stub(globalThis, "fetch", () => new Promise(() => {}));
  const before = source.value;
  const lines = ["/my data", undefined].map((dataFolder) => {
    source.value = connect({}, { dataFolder });
    return commandLine("doctor");
  });
  source.value = before;
  expect(lines).toEqual([
    "doctor --data '/my data'",
    "doctor --nodes HOST:PORT --secret-file FILE",
  ]);
});

test("the session ends when the server no longer accepts the key", async () => {
  stub(globalThis, "fetch", async () => new Response("{}", { status: 401 }));
  const self = { role: "operator", grants: [] };
  const reason = await new Promise((onEnded) => {
    new LiveCluster({ key: "old", self, requests: {}, nodes: null }, { onUpdate() {}, onEnded });
  });
  expect(reason).toContain("no longer accepts your key");
});

test("the feed reconnects after each failure, and then clears the reported problem", async () => {
  const time = stubTime();
  let feed: ReadableStreamDefaultController;
  let isDown = true;
  stub(globalThis, "fetch", async () => {
    if (isDown) throw new TypeError();
    const body = new ReadableStream({ start: (controller) => (feed = controller) });
    return { ok: true, headers: new Headers(), body };
  });
  const cluster = connect();
  await settle();
  expect(cluster.problem).toBe("the server is not responding");
  isDown = false;
  for (const node of [1, 2]) {
    await time.advance(1000);
    // A line can be split across two chunks.
    const line = `${JSON.stringify({ ...feedMessage(node, 5), activity: null })}\n`;
    for (const part of [line.slice(0, 9), line.slice(9)]) feed.enqueue(Buffer.from(part));
    await settle();
    expect([cluster.problem, [...cluster.recording.tracks.keys()]]).toEqual([null, [node]]);
    feed.close();
    await settle();
    expect(cluster.problem).toBe("the connection was closed");
  }
});

test("reads are stale only while the leader is not responding", async () => {
  const time = stubTime();
  stub(globalThis, "fetch", () => new Promise(() => {}));
  let hasLeader = true;
  const cluster = connect({
    async read(_, { linearizable }) {
      if (hasLeader || linearizable === false) return { reply: { kind: "absent" } };
      throw new BoatError("", { code: "no-leader", applied: "no" });
    },
  });
  for (hasLeader of [false, true, false, true]) {
    await cluster.read({ kind: "get", key: "k" }, new AbortController().signal);
    expect(cluster.isStale).toBe(!hasLeader);
    await time.advance(3000);
  }
});

test("the web UI starts over when the store is replaced, but not while two stores have a leader", async () => {
  let feed: ReadableStreamDefaultController;
  let reloads = 0;
  const body = new ReadableStream({ start: (controller) => (feed = controller) });
  stub(globalThis, "fetch", async () => ({ ok: true, body }));
  connect({}, {}, { onReplaced: () => reloads++ });
  const report = async (node: number, at: number, role: string, id: number) => {
    const identity = `(identity (id "${id}"))`;
    const status = `(node ${node} (role ${role}) (term 1) (commit 1) (log (last 1)) ${identity})`;
    const activity = { events: [], entries: [], status };
    feed.enqueue(Buffer.from(`${JSON.stringify({ ...feedMessage(node, at), activity })}\n`));
    await settle();
  };
  await report(1, 0, "leader", 1);
  await report(2, 0, "leader", 2);
  expect(reloads).toBe(0);
  await report(1, 500, "follower", 2);
  await report(2, 500, "leader", 2);
  expect(reloads).toBe(1);
});
