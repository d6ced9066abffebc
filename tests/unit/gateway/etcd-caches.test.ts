/** Tests how etcd's API shows cache entries, whose earlier values are not kept. */
import { expect, test } from "bun:test";
import { PreviousValues } from "../../../src/connection/previous-values.ts";
import { range } from "../../../src/gateway/etcd/keys/ranges.ts";
import { put } from "../../../src/gateway/etcd/keys/writes.ts";
import { putRequest, rangeRequest } from "../../../src/gateway/etcd/messages.ts";
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const entry = (name: string) => cachePrefixOf("pages") + name;
const write = (key: string, prevKv = false) =>
  putRequest.create({ key, value: Uint8Array.of(1), prevKv });

test("a page reports more keys even if its entries change before they are counted", async () => {
  const { store } = await simulatedEtcd();
  const entries = [entry("a"), entry("b")];
  for (const key of [...entries, "\u00e9"]) await put(store, write(key));
  const request = store.request.bind(store);
  const listed = Promise.withResolvers<void>();
  store.request = async (operation, ...rest) => {
    if (operation.kind === "count") await listed.promise;
    const reply = await request(operation, ...rest);
    if (operation.kind !== "list") return reply;
    for (const key of entries) await put(store, write(key));
    listed.resolve();
    return reply;
  };
  const all = rangeRequest.create({ key: "\0", rangeEnd: "\0", limit: 2 });
  const { kvs, more } = await range(store, all);
  expect([kvs.map(({ key }) => key), more]).toEqual([entries, true]);
});

test("a put returns the entry that it replaces, but a watch has no previous value", async () => {
  const { store } = await simulatedEtcd();
  const key = entry("a");
  const events = [];
  for (const isReplaced of [false, true, true]) {
    const { prevKv } = await put(store, write(key, true));
    expect(prevKv !== null).toBe(isReplaced);
    events.push({ key, ...(await store.request({ kind: "get", key, revision: 0 })) });
  }
  const previous = new PreviousValues((get) => store.request(get));
  // The watch has omitted the second put.
  expect(await previous.of([events[0], events[2]])).toEqual([null, null]);
});
