/**
 * Tests Maintenance.Snapshot. tests/long/cluster/etcd-compared.test.ts also saves a snapshot with
 * etcdctl and restores it.
 */
import { expect, test } from "bun:test";
import { concat, decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { DeniedError } from "../../../src/gateway/etcd/errors.ts";
import {
  describeStatus,
  sendSnapshot,
  snapshotCallLimits,
} from "../../../src/gateway/etcd/maintenance.ts";
import type { SnapshotResponse } from "../../../src/gateway/etcd/messages.ts";
import { Call, type EtcdServices, methodsByGrpcPath } from "../../../src/gateway/etcd/services.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

type Pause = (store: EtcdServices["store"], call: Call) => Promise<unknown>;

/**
 * Takes a snapshot of a store with two keys, one key per page. `pause` runs between the first page
 * and the second.
 */
async function save(pause: Pause) {
  const { cluster, store } = await simulatedEtcd();
  for (const key of ["a", "b"]) await store.request(putOperation(key, encodeUtf8("ü")));
  const request = store.request.bind(store);
  const call = new Call({ url: "", requiresLeader: false });
  let pages = 0;
  store.request = async (operation) => {
    if (operation.kind !== "list") return request(operation);
    const page = await request({ ...operation, limit: 1 });
    if (++pages === 1) await pause(store, call);
    return page;
  };
  const responses: SnapshotResponse[] = [];
  const send = async (response: SnapshotResponse) => void responses.push(response);
  const method = methodsByGrpcPath.get("/etcdserverpb.Maintenance/Snapshot")!;
  const error = await new Promise<Error | null>((end) =>
    method.open({ store } as EtcdServices, call, { send, end }).finish(),
  );
  await cluster.close();
  return { error, pages, responses, file: concat(responses.map(({ blob }) => blob)) };
}

const overwrite = (store: EtcdServices["store"]) =>
  store.request(putOperation("b", encodeUtf8("later")));

test("a snapshot is an export of a single revision, padded to a size that etcdctl accepts", async () => {
  const { error, file, responses } = await save(overwrite);
  expect(error).toBeNull();
  expect(decodeUtf8(file)?.trimEnd().split("\n")).toEqual([
    expect.stringMatching(
      /^{"export":"rusty-boat","version":1,"prefix":"","revision":3,"store":"\w{12}"}$/,
    ),
    '{"key":"a","value":"ü","revision":2}',
    '{"key":"b","value":"ü","revision":3}',
    '{"end":"rusty-boat","checksum":"a24010ca","keys":2}',
  ]);
  expect(file.length % 512).toBe(32);
  expect(responses.map(({ remainingBytes }) => remainingBytes)).toEqual([1, 1, 1, 0]);
});

test("if its revision is compacted midway, a snapshot switches to a later revision and includes its TTLs", async () => {
  const { error, file } = await save(async (store) => {
    await store.request(
      putOperation("b", encodeUtf8("later"), { expiry: { kind: "ttl", ttlMs: 60_000 } }),
    );
    await store.request({ kind: "compact", revision: store.revision });
  });
  expect(error).toBeNull();
  expect(
    decodeUtf8(file)!
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line)),
  ).toMatchObject([
    { revision: 4 },
    { key: "a", value: "ü" },
    { key: "b", value: "later", ttlMs: 60_000 },
    { keys: 2 },
  ]);
});

test("the gateway reads no further page after the client cancels", async () => {
  const { pages } = await save((store, call) => overwrite(store).then(() => call.cancel()));
  expect(pages).toBe(1);
});

test("concurrent snapshot calls are limited, and a stalled reader gets an error and frees its slot", async () => {
  const { cluster, store } = await simulatedEtcd();
  const options = { signal: new AbortController().signal, stallMsMax: 1 };
  const stalled = { send: () => new Promise<void>(() => undefined) };
  const { callsMax } = snapshotCallLimits;
  const codes = await Promise.all(
    Array.from({ length: callsMax + 1 }, () =>
      sendSnapshot(store, stalled, options).catch(({ code }) => code),
    ),
  );
  expect(codes).toEqual([...Array(callsMax).fill("deadlineExceeded"), "resourceExhausted"]);
  await sendSnapshot(store, { send: async () => undefined }, { signal: options.signal });
  await cluster.close();
});

test("the status includes the store's size and its alarms", async () => {
  const { cluster, store } = await simulatedEtcd();
  const status =
    parseNodeStatus(`(node 1 (role leader) (term 3) (leader 1) (commit 7) (log (last 7))
    (snapshot (bytes 5)) (space (used 900) (capacity (memory 900) (disk 900))))`)!;
  expect(describeStatus(store, status, [{ memberID: 1, alarm: "NOSPACE" }])).toMatchObject({
    dbSize: 900,
    errors: ["memberID:1 alarm:NOSPACE"],
  });
  await cluster.close();
});

test("a value that is larger than one response arrives intact", async () => {
  const value = "x".repeat(100_000);
  const { error, file } = await save(async (store) => {
    await store.request(putOperation("b", encodeUtf8(value)));
    await store.request({ kind: "compact", revision: store.revision });
  });
  expect(error).toBeNull();
  expect(decodeUtf8(file)).toContain(`"value":"${value}"`);
});

async function firstLineOf(store) {
  const blobs = [];
  const writer = { send: async ({ blob }) => void blobs.push(blob) };
  await sendSnapshot(store, writer, { signal: new AbortController().signal });
  return JSON.parse(decodeUtf8(concat(blobs)).split("\n")[0]);
}

test("a snapshot records the store's clock offset, so that an import does not delay its jobs", async () => {
  const { cluster, store, servers, boat } = await simulatedEtcd();
  servers[0].skewMs = 3_600_000;
  await cluster.advance("30s");
  await boat.put("a", "1");
  servers[0].skewMs = 0;
  await cluster.advance("30s");
  await boat.put("a", "2");
  expect((await firstLineOf(store)).leadMs / 3_600_000).toBeCloseTo(1, 1);
  await cluster.close();
});

test("a snapshot records that authentication is enabled, so that an import can warn", async () => {
  const { cluster, store } = await simulatedEtcd();
  const request = store.request.bind(store);
  const answer = { kind: "users", answer: { kind: "status", isEnabled: true } };
  store.request = async (operation) =>
    operation.kind === "access-read" ? { kind: "access", answer } : request(operation);
  expect((await firstLineOf(store)).etcdAuth).toBe(true);
  store.request = (operation) =>
    operation.kind === "access-read"
      ? Promise.reject(new DeniedError("permissionDenied"))
      : request(operation);
  expect(await firstLineOf(store)).not.toHaveProperty("etcdAuth");
  await cluster.close();
});
