/**
 * Tests the etcd gateway's JSON and gRPC APIs against a simulated cluster. scripts/verify/etcd
 * compares the gateway with real etcd.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { connect } from "node:http2";
import { EtcdClient } from "../../../scripts/verify/etcd/client.ts";
import {
  hashResponse,
  readRecording,
  recordedSeed,
} from "../../../scripts/verify/etcd/recording.ts";
import { EtcdSession } from "../../../scripts/verify/etcd/session.ts";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Message } from "../../../src/gateway/etcd/grpc/protobuf.ts";
import * as m from "../../../src/gateway/etcd/messages.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { servedEtcd, until } from "./served-etcd.ts";

let served: Awaited<ReturnType<typeof servedEtcd>>;
let etcd: string;

beforeEach(async () => {
  served = await servedEtcd({ nodes: 3 });
  etcd = served.address;
});
afterEach(() => served[Symbol.asyncDispose]());

const base64 = (text: string): string => Buffer.from(text).toString("base64");
const post = (path: string, request: object, signal: AbortSignal | null = null) =>
  fetch(`http://${etcd}/v3/${path}`, { method: "POST", body: JSON.stringify(request), signal });
const call = async <Response>(path: string, response: Message<Response>, request: object) =>
  response.messageFromJson(await (await post(path, request)).json());
const put = (key: string, value: string, options: object = {}) =>
  call("kv/put", m.putResponse, { key: base64(key), value: base64(value), ...options });
const range = (key: string, options: object = {}) =>
  call("kv/range", m.rangeResponse, { key: base64(key), ...options });
const below = (folder: string) => ({ key: base64(`${folder}/`), range_end: base64(`${folder}0`) });

test("random requests get the same responses as recorded from etcd (`bun run verify etcd-random` shows any difference)", async () => {
  const session = new EtcdSession(served.grpc, recordedSeed);
  await session.restart();
  const hashes = readRecording();
  for (const [at, hash] of sweep({
    sample: hashes.slice(0, hashes.length / 3),
    whole: hashes,
  }).entries()) {
    const step = await session.step(at + 1);
    expect({ ...step, number: at + 1, hash: hashResponse(step.response) }).toMatchObject({ hash });
  }
});

test("a put returns the previous value, and a range can read a past revision but not a future one", async () => {
  const first = await put("kv/a", "1");
  const second = await put("kv/a", "2", { prev_kv: true });
  expect(second.prevKv).toMatchObject({ value: encodeUtf8("1"), version: 1 });
  const revision = first.header!.revision;
  expect(second.header?.revision).toBe(revision + 1);
  expect((await range("kv/a", { revision })).kvs[0]?.value).toEqual(encodeUtf8("1"));
  expect(await call("kv/range", m.rangeResponse, below("kv"))).toMatchObject({
    ...{ count: 1, kvs: [{ key: "kv/a", value: encodeUtf8("2"), modRevision: revision + 1 }] },
  });
  const refused = await post("kv/range", { key: base64("kv/a"), revision: "999999" });
  expect(await refused.json()).toMatchObject({
    ...{ code: 11, message: "etcdserver: mvcc: required revision is a future revision" },
  });
});

test("previous values are returned even while their revisions are being compacted", async () => {
  let { header } = await put("compacted", "0");
  for (let value = 1; value < 20; value++) {
    const revision = header!.revision + 1;
    const [written] = await Promise.all([
      put("compacted", `${value}`, { prev_kv: true }),
      post("kv/compaction", { revision }),
    ]);
    expect(written.prevKv?.value).toEqual(encodeUtf8(`${value - 1}`));
    ({ header } = written);
  }
});

test("a 1024-byte key can be written, read and deleted, and a longer range bound selects the right keys", async () => {
  const longest = "l".repeat(1024);
  await put(longest, "1");
  expect((await put(longest, "2", { prev_kv: true })).prevKv?.value).toEqual(encodeUtf8("1"));
  expect((await range(longest)).count).toBe(1);
  expect((await range(`${longest}l`)).count).toBe(0);
  expect((await range("l", { range_end: base64(`${longest}l`) })).count).toBe(1);
  const key = base64(longest);
  expect(await call("kv/deleterange", m.deleteRangeResponse, { key })).toMatchObject({
    deleted: 1,
  });
});

test("a range with too many keys for one log entry is deleted in parts", async () => {
  const keys = Array.from({ length: 10_112 }, (_, at) => `many/${at}`);
  for (let from = 0; from < keys.length; from += 128) {
    const success = keys
      .slice(from, from + 128)
      .map((key) => ({ request_put: { key: base64(key) } }));
    await call("kv/txn", m.txnResponse, { success });
  }
  await put("many0", "stays");
  const deletion = { ...below("many"), prev_kv: true };
  const response = await call("kv/deleterange", m.deleteRangeResponse, deletion);
  expect(response.deleted).toBe(keys.length);
  expect(response.prevKvs.map(({ key }) => key)).toEqual(keys.toSorted());
  expect((await call("kv/range", m.rangeResponse, below("many"))).count).toBe(0);
  expect((await range("many0")).count).toBe(1);
});

test("a malformed path does not crash the gateway, and a foreign origin is rejected", async () => {
  const socket = await Bun.connect({
    hostname: "127.0.0.1",
    port: served.server.port,
    socket: { data() {} },
  });
  socket.write("GET // HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n");
  socket.flush();
  expect((await fetch(`http://${etcd}/version`)).status).toBe(200);
  const origin = "http://other.example";
  const foreign = { method: "POST", body: "{}", headers: { origin } };
  expect((await fetch(`http://${etcd}/v3/kv/range`, foreign)).status).toBe(403);
  socket.end();
});

test("a body that is not valid UTF-8 is rejected", async () => {
  const body = Buffer.from('{"success":[],"\xff":1}', "latin1");
  expect((await fetch(`http://${etcd}/v3/kv/txn`, { method: "POST", body })).status).toBe(400);
});

test("out-of-range revisions are compared and rejected as in etcd", async () => {
  await put("limits", "1");
  const key = base64("limits");
  const huge = `${2 ** 50}`;
  const holds = async (result: string, mod_revision: string) => {
    const compare = [{ key, target: "MOD", result, mod_revision }];
    const { header, succeeded } = await call("kv/txn", m.txnResponse, { compare });
    return header ? succeeded : "refused";
  };
  expect([await holds("GREATER", "-1"), await holds("LESS", "-1")]).toEqual([true, false]);
  expect([await holds("GREATER", huge), await holds("LESS", huge)]).toEqual([false, true]);
  const future = { message: "etcdserver: mvcc: required revision is a future revision" };
  expect(await (await post("kv/range", { key, revision: huge })).json()).toMatchObject(future);
  expect(await (await post("kv/compaction", { revision: huge })).json()).toMatchObject(future);
});

test("a transaction runs the branch that its comparison selects, and can contain a sorted range", async () => {
  await put("txn/b", "1");
  await put("txn/a", "2");
  const request_range = {
    ...below("txn"),
    ...{ sort_target: "CREATE", sort_order: "ASCEND", limit: "1" },
  };
  const key = base64("txn/c");
  const request = {
    compare: [{ key, target: "CREATE", create_revision: "0" }],
    success: [{ request_put: { key, value: "" } }, { request_range }],
    failure: [{ request_delete_range: { ...below("txn"), prev_kv: true } }],
  };
  const entered = await call("kv/txn", m.txnResponse, request);
  expect(entered.succeeded).toBeTrue();
  expect(entered.responses[1]?.responseRange).toMatchObject({
    ...{ count: 3, more: true, kvs: [{ key: "txn/b" }] },
  });
  const left = await call("kv/txn", m.txnResponse, request);
  expect(left.succeeded).toBeFalse();
  expect(left.responses[0]?.responseDeleteRange?.prevKvs).toHaveLength(3);
});

test("a transaction can have 127 value comparisons", async () => {
  const comparison = { key: base64("missing"), target: "VALUE", value: base64("1") };
  const compare = Array.from({ length: 127 }, () => comparison);
  const { header, succeeded } = await call("kv/txn", m.txnResponse, { compare });
  expect({ header, succeeded }).toMatchObject({ header: {}, succeeded: false });
});

test("a transaction cannot put a key in one nested transaction and delete it in another", async () => {
  const key = base64("inner");
  const inner = (operation: object) => ({ request_txn: { success: [operation] } });
  const operations = [inner({ request_put: { key } }), inner({ request_delete_range: { key } })];
  for (const success of [operations, operations.toReversed()])
    expect(await (await post("kv/txn", { success })).json()).toMatchObject({
      message: "etcdserver: duplicate key given in txn request",
    });
});

test("a watch replays the changes since its start revision and then streams new ones, with their previous values", async () => {
  const { header } = await put("watch/a", "1");
  await put("watch/a", "2");
  const closing = new AbortController();
  const start_revision = header!.revision;
  const create_request = { ...below("watch"), start_revision, prev_kv: true };
  const response = await post("watch", { create_request }, closing.signal);
  const events: m.Event[] = [];
  let text = "";
  for await (const chunk of response.body!) {
    text += decodeUtf8(chunk);
    const lines = text.split("\n");
    text = lines.pop()!;
    for (const line of lines)
      events.push(...m.watchResponse.messageFromJson(JSON.parse(line).result).events);
    if (events.length === 2) await call("kv/deleterange", m.deleteRangeResponse, below("watch"));
    if (events.length === 3) break;
  }
  closing.abort();
  expect(events.map(({ type, prevKv }) => [type, prevKv && decodeUtf8(prevKv.value)])).toEqual([
    ["PUT", null],
    ["PUT", "1"],
    ["DELETE", "2"],
  ]);
});

test("as in etcd, a watch that starts at a future revision suppresses progress responses until it is canceled", async () => {
  const { header } = await put("progress", "1");
  const client = new EtcdClient(etcd);
  const stream = client.watch();
  stream.on("error", () => {});
  const responses: string[] = [];
  stream.on("data", ({ watch_id, created, canceled }) =>
    responses.push(`${watch_id} ${created ? "created" : canceled ? "canceled" : "progress"}`),
  );
  const create = async (watch_id: number, start_revision = 0) => {
    stream.write({ create_request: { key: base64("progress"), watch_id, start_revision } });
    await until(() => responses.includes(`${watch_id} created`));
  };
  await create(1);
  await create(2, header!.revision + 100);
  stream.write({ progress_request: {} });
  await create(3);
  stream.write({ cancel_request: { watch_id: 2 } });
  await until(() => responses.includes("2 canceled"));
  stream.write({ progress_request: {} });
  await until(() => responses.includes("-1 progress"));
  expect(responses).toEqual(["1 created", "2 created", "3 created", "2 canceled", "-1 progress"]);
  stream.cancel();
  client.close();
});

test("a lock passes to the next client when its holder's lease is revoked", async () => {
  const grant = () => call("lease/grant", m.leaseGrantResponse, { TTL: 100_000 });
  const [first, second] = [await grant(), await grant()];
  const lock = (lease: number) =>
    call("lock/lock", m.lockResponse, { name: base64("lock/a"), lease });
  expect((await lock(first.ID)).key).toStartWith("lock/a/");
  const waiting = lock(second.ID);
  await until(async () => (await call("kv/range", m.rangeResponse, below("lock"))).count === 2);
  await call("lease/revoke", m.headerResponse, { ID: first.ID });
  expect((await waiting).key).toEndWith(`/${second.ID.toString(16)}`);
});

test("canceling a lock call does not remove an earlier call with the same lease from the queue", async () => {
  const grant = () => call("lease/grant", m.leaseGrantResponse, { TTL: 100_000 });
  const [holder, waiter] = [await grant(), await grant()];
  const request = (lease: number) => ({ name: base64("twice/a"), lease });
  await call("lock/lock", m.lockResponse, request(holder.ID));
  const first = call("lock/lock", m.lockResponse, request(waiter.ID));
  await until(async () => (await call("kv/range", m.rangeResponse, below("twice"))).count === 2);
  const closing = new AbortController();
  const second = post("lock/lock", request(waiter.ID), closing.signal).catch(() => "aborted");
  for (let at = 0; at < 20; at++) await put("other", "1");
  closing.abort();
  expect(await second).toBe("aborted");
  for (let at = 0; at < 20; at++) await put("other", "2");
  await call("lease/revoke", m.headerResponse, { ID: holder.ID });
  expect((await first).key).toEndWith(`/${waiter.ID.toString(16)}`);
});

test("a put works over gRPC, and an invalid put gets etcd's error message", async () => {
  const session = connect(`http://${etcd}`);
  const callGrpc = (message: Uint8Array): Promise<{ status: unknown; body: Buffer }> =>
    new Promise((resolve, reject) => {
      const request = session.request({
        ...{ ":method": "POST", ":path": "/etcdserverpb.KV/Put" },
        ...{ "content-type": "application/grpc", te: "trailers" },
      });
      const chunks: Buffer[] = [];
      let status: unknown;
      const readStatus = (headers: Record<string, unknown>) => {
        status = headers["grpc-message"] ?? headers["grpc-status"] ?? status;
      };
      request.on("response", readStatus).on("trailers", readStatus).on("error", reject);
      request.on("data", (chunk) => chunks.push(Buffer.from(chunk)));
      request.on("end", () => resolve({ status, body: Buffer.concat(chunks) }));
      const frame = Buffer.alloc(5 + message.length);
      frame.writeUInt32BE(message.length, 1);
      frame.set(message, 5);
      request.end(frame);
    });
  const written = await callGrpc(m.putRequest.encode(m.putRequest.create({ key: "grpc" })));
  expect(written.status).toBe("0");
  expect(m.putResponse.decode(written.body.subarray(5)).header?.revision).toBeGreaterThan(1);
  const refused = await callGrpc(m.putRequest.encode(m.putRequest.create({})));
  expect(decodeURIComponent(`${refused.status}`)).toBe("etcdserver: key is not provided");
  session.close();
});

test("a gateway for the whole cluster is listed under one member, with the address that the client used", async () => {
  const request = { method: "POST", headers: { host: "localhost:1234" } };
  const response = await fetch(`http://${etcd}/v3/cluster/member/list`, request);
  const { header, members } = m.memberListResponse.messageFromJson(await response.json());
  expect(members).toHaveLength(3);
  expect(members.filter(({ clientURLs }) => clientURLs.length > 0)).toMatchObject([
    { ID: header?.memberId, clientURLs: ["http://localhost:1234"] },
  ]);
});

test("activating an alarm is rejected, because it would have no effect", async () => {
  const response = await post("maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE" });
  expect(response.status).toBe(501);
});

/**
 * Starts a watch and waits until it has been created. `next` returns its next response or error
 * message.
 */
async function startWatch(client: EtcdClient, create_request: object, requiresLeader = false) {
  const stream = client.watch({ requiresLeader });
  const received: unknown[] = [];
  stream.on("data", (response) => received.push(response));
  stream.on("error", (error) => received.push(error.message));
  stream.write({ create_request });
  const next = () => until(() => received.shift());
  expect(await next()).toMatchObject({ created: true });
  return { next, [Symbol.dispose]: () => stream.cancel() };
}

test("a watch sends a large revision in fragments", async () => {
  for (const key of ["large/a", "large/b"]) await put(key, "x".repeat(600_000));
  const client = new EtcdClient(etcd);
  using watch = await startWatch(client, { ...below("large"), prev_kv: true, fragment: true });
  await post("kv/deleterange", below("large"));
  expect(await watch.next()).toMatchObject({ fragment: true, events: [{}] });
  const last = await watch.next();
  expect(last).toMatchObject({ events: [{}] });
  expect(last).not.toHaveProperty("fragment", true);
  client.close();
});

test("without a quorum, a watch with RequireLeader fails, while an ordinary watch resumes once the quorum is back", async () => {
  const client = new EtcdClient(etcd);
  const key = base64("quorum");
  using requiring = await startWatch(client, { key }, true);
  using other = await startWatch(client, { key });
  for (const node of [1, 2]) served.cluster.kill(node);
  expect(await requiring.next()).toBe("14 UNAVAILABLE: etcdserver: no leader");
  served.cluster.restart();
  await served.cluster.leader();
  using later = await startWatch(client, { key }, true);
  await put("quorum", "1");
  for (const watch of [other, later])
    expect(await watch.next()).toMatchObject({ events: [{ kv: { key } }] });
  client.close();
});
