/**
 * Tests keep-alive streams and listing a lease's keys, on a simulated cluster. The expected values
 * are the responses of etcd 3.7.4.
 */
import { expect, test } from "bun:test";
import { emptyBytes } from "../../../src/base/bytes.ts";
import {
  grantLease,
  keepAlive,
  openKeepAlive,
  revokeLease,
  timeToLive,
} from "../../../src/gateway/etcd/leases/leases.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const upTo = (count: number) => Array.from({ length: count }, (_, at) => at + 1);

/**
 * Starts a store with `count` leases, where lease N has a TTL of 10 + N seconds. `sent` records the
 * kind of each request that is committed afterward.
 */
async function startWithLeases(count: number) {
  const { store, client } = await simulatedEtcd();
  await Promise.all(upTo(count).map((ID) => grantLease(store, { ID, TTL: 10 + ID })));
  const sent: string[] = [];
  const { request } = client;
  client.request = async (one) => {
    const result = await request(one);
    if (result.kind === "committed") sent.push(one.operation.kind);
    return result;
  };
  return { store, sent };
}

test("a stream's renewals share one request and are answered in order", async () => {
  const { store, sent } = await startWithLeases(50);
  const ids = [7, 999, ...upTo(50).toReversed(), 7];
  const responses: [number, number][] = [];
  const error = await new Promise((end) => {
    const send = async ({ ID, TTL }: { ID: number; TTL: number }) => void responses.push([ID, TTL]);
    const stream = openKeepAlive(store, { send, end });
    for (const ID of ids) stream.receive({ ID });
    stream.finish();
  });
  expect(error).toBeNull();
  expect(responses).toEqual(ids.map((ID) => [ID, ID === 999 ? 0 : 10 + ID]));
  expect(sent).toHaveLength(1);
});

test("a revoke does not overtake the keep-alives that precede it in the same packet", async () => {
  const { store } = await startWithLeases(2);
  const calls = [keepAlive(store, 1), keepAlive(store, 2), revokeLease(store, 2)];
  expect(await Promise.all(calls)).toMatchObject([{ TTL: 11 }, { TTL: 12 }, {}]);
});

test("a lease's keys are read with a single request", async () => {
  const { store, sent } = await startWithLeases(2);
  for (const [key, lease] of Object.entries({ c: 1, b: 2, a: 1 }))
    await store.request(putOperation(key, emptyBytes, { expiry: { kind: "lease", lease } }));
  expect((await timeToLive(store, { ID: 1, keys: true })).keys).toEqual(["a", "c"]);
  expect(sent.at(-1)).toBe("lease-keys");
});
