/**
 * Tests etcd Watch streams on a simulated cluster. The expected values are the responses of etcd
 * 3.7.4.
 */

import { expect, onTestFinished, test } from "bun:test";
import { compact } from "../../../src/gateway/etcd/keys/writes.ts";
import {
  type WatchCreateRequest,
  type WatchResponse,
  watchCreateRequest,
  watchRequest,
} from "../../../src/gateway/etcd/messages.ts";
import { ChangeFeed } from "../../../src/gateway/etcd/watches/change-feed.ts";
import { WatchSession } from "../../../src/gateway/etcd/watches/watches.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import { settle } from "../../support/harness/stubs.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const upTo = (count: number) => Array.from({ length: count }, (_, at) => at);

async function startGateway(nodes = 1) {
  const { cluster, boat, store, client } = await simulatedEtcd(nodes);
  const feed = new ChangeFeed(client);
  onTestFinished(() => feed.close());
  const put = (key: string, bytes = 1) => store.request(putOperation(key, new Uint8Array(bytes)));
  const open = ({ requiresLeader = false, onSend = async (): Promise<void> => {} } = {}) => {
    const responses: WatchResponse[] = [];
    const errors: unknown[] = [];
    const send = (response: WatchResponse) => {
      responses.push(response);
      return onSend();
    };
    const writer = { send, end: (error: Error | null) => void errors.push(error?.message) };
    const session = new WatchSession({ store, feed, progressMs: 5000 }, writer, requiresLeader);
    onTestFinished(() => session.close());
    return {
      responses,
      errors,
      create: (fields: Partial<WatchCreateRequest>) =>
        session.receive(watchRequest.create({ createRequest: watchCreateRequest.create(fields) })),
      cancel: (watchId: number) =>
        session.receive(watchRequest.create({ cancelRequest: { watchId } })),
      close: () => session.close(),
      askForProgress: () => session.receive(watchRequest.create({ progressRequest: {} })),
      revisions: () => responses.flatMap(({ events }) => events.map(({ kv }) => kv!.modRevision)),
    };
  };
  return { cluster, boat, store, feed, put, open };
}

test("watches that are resumed one after another share a single read, and each receives its event", async () => {
  const { cluster, store, put, open } = await startGateway();
  await Promise.all(upTo(300).map((at) => put(`w/${at}`)));
  let reads = 0;
  const request = store.request.bind(store);
  store.request = (operation) => {
    reads += 1;
    return request(operation);
  };
  // Like etcd's Go client, create the next watch after each response.
  let created = 0;
  const resume = async () => {
    if (created < 300) stream.create({ key: `w/${created++}`, startRevision: 2 });
  };
  const stream = open({ requiresLeader: true, onSend: resume });
  await resume();
  await cluster.advance("1s");
  const keys = stream.responses.flatMap(({ watchId, events }) =>
    events.map(({ kv }) => [watchId, kv!.key] as const),
  );
  expect(keys.sort(([a], [b]) => a - b)).toEqual(upTo(300).map((at) => [at, `w/${at}`]));
  expect({ reads, errors: stream.errors }).toEqual({ reads: 1, errors: [] });
});

test("a watch receives each change exactly once, with its previous value, across leader failures", async () => {
  const { cluster, put, open } = await startGateway(3);
  const stream = open({ requiresLeader: true });
  stream.create({ key: "k", prevKv: true });
  await cluster.advance("100ms");
  for (const at of upTo(9)) {
    await put("k");
    if (at % 3 > 0) continue;
    const node = await cluster.killLeader();
    await cluster.advance("2s");
    cluster.restart(node);
  }
  await cluster.advance("3s");
  const previous = stream.responses.flatMap(({ events }) =>
    events.map(({ prevKv }) => prevKv?.modRevision),
  );
  expect(stream.revisions()).toEqual(upTo(9).map((at) => at + 2));
  expect(previous).toEqual([undefined, ...upTo(8).map((at) => at + 2)]);
  expect(stream.errors).toEqual([]);
});

test("losing the leader closes only streams with RequireLeader, and suspending the gateway closes no stream", async () => {
  const { cluster, boat, put, open } = await startGateway();
  const [strict, patient] = [open({ requiresLeader: true }), open()];
  strict.create({ key: "k" });
  await cluster.advance("1s");
  cluster.pause(boat);
  await cluster.advance("20s");
  cluster.resume(boat);
  await cluster.advance("3s");
  expect(strict.errors).toEqual([]);
  cluster.kill(1);
  patient.create({ key: "k", startRevision: 2 });
  await cluster.advance("10s");
  cluster.restart(1);
  await put("k");
  await cluster.advance("3s");
  expect([strict.errors, patient.errors]).toEqual([["etcdserver: no leader"], []]);
  expect(patient.revisions()).toEqual([2]);
});

test("a client that stalls during a burst does not delay other clients, and later receives every event", async () => {
  const { cluster, put, open } = await startGateway();
  const stall = Promise.withResolvers<void>();
  const [slow, fast] = [open({ onSend: () => stall.promise }), open()];
  for (const stream of [slow, fast]) stream.create({ key: "k" });
  await cluster.advance("100ms");
  for (const _ of upTo(12)) await put("k", 200_000);
  await cluster.advance("1s");
  expect([slow.revisions().length, fast.revisions().length]).toEqual([0, 12]);
  stall.resolve();
  await cluster.advance("2s");
  expect(slow.revisions()).toEqual(fast.revisions());
});

test("under constant writes, a progress response follows all events up to its revision and precedes all later events", async () => {
  const { cluster, store, put, open } = await startGateway();
  await Promise.all(upTo(30).map((at) => put(`slow${at}`)));
  // The "slow" watch always lags because it has to wait for its previous values. The "idle" watch
  // has no events.
  const get = store.sharedGet.bind(store);
  store.sharedGet = (operation) => cluster.advance("50ms").then(() => get(operation));
  const stream = open();
  for (const key of ["busy", "idle", "slow"]) {
    stream.create({ key, rangeEnd: `${key}z`, prevKv: true });
    await cluster.advance("50ms");
  }
  for (const at of upTo(30)) {
    await Promise.all([put(`slow${at}`), put("busy"), cluster.advance("10ms")]);
    if (at === 5) stream.askForProgress();
  }
  await cluster.advance("1s");
  const at = stream.responses.findIndex(({ watchId }) => watchId === -1);
  const revision = stream.responses[at]!.header!.revision;
  const before = stream.responses
    .slice(0, at)
    .flatMap(({ events }) => events.map(({ kv }) => kv!.modRevision));
  expect(before).toEqual(stream.revisions().filter((one) => one <= revision));
  expect(before.length).toBeWithin(12, 60);
  expect(stream.revisions()).toHaveLength(60);
});

test("an idle watch with progress_notify receives the current revision at each interval, unless it starts at a future revision", async () => {
  const { cluster, put, open } = await startGateway();
  const stream = open();
  for (const key of ["idle", "busy"]) stream.create({ key, progressNotify: true });
  stream.create({ key: "idle" });
  stream.create({ key: "idle", progressNotify: true, startRevision: 100 });
  await cluster.advance("4900ms");
  await put("busy");
  await cluster.advance("1s");
  const notifications = stream.responses.filter(
    ({ created, events }) => !created && events.length === 0,
  );
  expect(notifications).toMatchObject([{ watchId: 0, header: { revision: 2 } }]);
});

test("a watch can start at the compaction revision, but not before it", async () => {
  const { cluster, store, feed, put, open } = await startGateway();
  await put("k");
  await store.request({ kind: "delete", key: "k" });
  await put("k");
  await Promise.all([compact(store, feed, 3), cluster.advance("1s")]);
  const [atIt, before] = [open(), open()];
  atIt.create({ key: "k", startRevision: 3 });
  before.create({ key: "k", startRevision: 2 });
  await cluster.advance("1s");
  expect(atIt.revisions()).toEqual([3, 4]);
  expect(before.responses.at(-1)).toMatchObject({ canceled: true, compactRevision: 3 });
});

test("if another gateway has compacted a watch's start revision, the watch is canceled with a revision at which it can start", async () => {
  const { cluster, store, put, open } = await startGateway();
  for (const _ of upTo(2)) await put("k");
  await store.request({ kind: "compact", revision: store.revision });
  const stream = open();
  stream.create({ key: "k", startRevision: 3 });
  await cluster.advance("1s");
  expect(stream.responses.at(-1)).toMatchObject({ canceled: true, compactRevision: 4 });
});

test("a canceled watch's ID can be reused", async () => {
  const { cluster, put, open } = await startGateway();
  const stream = open();
  for (const _ of ["first watch", "second watch"]) {
    stream.create({ key: "k", watchId: 7 });
    await cluster.advance("100ms");
    await put("k");
    await cluster.advance("100ms");
    stream.cancel(7);
  }
  expect(stream.revisions()).toEqual([2, 3]);
});

test("a stream limits the number of pending requests, not the total number", async () => {
  const { open } = await startGateway();
  const stream = open();
  for (let round = 0; round < 3; round++) {
    for (let at = 0; at < watcherLimits.filtersMax / 2; at++) stream.cancel(7);
    await settle();
  }
  expect(stream.errors).toEqual([]);
});

test("a progress request that arrives while the previous response is being sent gets its own response", async () => {
  const { cluster, open } = await startGateway();
  let requestsLeft = 0;
  const stream = open({
    async onSend() {
      if (requestsLeft-- > 0) stream.askForProgress();
      await cluster.advance("10ms");
    },
  });
  stream.create({ key: "k" });
  await cluster.advance("100ms");
  requestsLeft = 1;
  stream.askForProgress();
  await cluster.advance("1s");
  expect(stream.responses.filter(({ created }) => !created)).toHaveLength(2);
});

test("progress notifications resume after an interval that contained an event", async () => {
  const { cluster, put, open } = await startGateway();
  const stream = open();
  stream.create({ key: "k", progressNotify: true });
  await cluster.advance("100ms");
  await put("k");
  await cluster.advance("12s");
  const { events, header } = stream.responses.at(-1);
  expect([events, header.revision]).toEqual([[], 2]);
});

test("one large revision is split into fragments of at most 1 MiB", async () => {
  const { cluster, store, put, open } = await startGateway();
  const bytes = 400_000;
  for (const at of upTo(5)) await put(`k${at}`, bytes);
  await store.request({ kind: "delete-range", prefix: "k", from: "", to: "" });
  const stream = open();
  stream.create({ key: "k", rangeEnd: "l", startRevision: 7, prevKv: true, fragment: true });
  await cluster.advance("1s");
  expect(
    stream.responses.slice(1).map(({ events, fragment }) => [events.length, fragment]),
  ).toEqual([
    [2, true],
    [2, true],
    [1, false],
  ]);
});

test("closing a stream removes its reader from the feed, and a later stream still detects the loss of the leader", async () => {
  const { cluster, feed, open } = await startGateway();
  const first = open({ requiresLeader: true });
  first.create({ key: "k" });
  await cluster.advance("100ms");
  first.close();
  expect(feed.readers.size).toBe(0);
  await cluster.advance("3s");
  const second = open({ requiresLeader: true });
  cluster.kill(1);
  await cluster.advance("5s");
  expect(second.errors).toEqual(["etcdserver: no leader"]);
});
