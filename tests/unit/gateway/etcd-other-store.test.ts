/** Tests an etcd gateway that keeps running while its store is restored or replaced. */
import { expect, spyOn, test } from "bun:test";
import { Client } from "../../../src/connection/client.ts";
import { EtcdStore } from "../../../src/gateway/etcd/store.ts";
import { linesOf, servedEtcd, until } from "./served-etcd.ts";

const key = btoa("a");

test("during a restore, the gateway is alive but neither ready nor healthy", async () => {
  await using etcd = await servedEtcd({ node: 1 });
  await etcd.json("kv/put", { key, value: key });
  const client = await Client.open(etcd.target);
  const send = (operation) =>
    client.request({
      operation,
      consistency: "linearizable",
      retryOf: null,
      deadline: client.now + 60_000,
    });
  const statuses = () =>
    Promise.all(
      ["/readyz", "/health", "/livez"].map(async (path) => (await etcd.get(path)).status),
    );
  await send({ kind: "restore-begin", mark: "m", successor: null });
  await etcd.cluster.advance(1000);
  expect(await statuses()).toEqual([503, 503, 200]);
  expect(await (await etcd.get("/health")).text()).toContain(
    "a restore into the store has not finished",
  );
  await send({ kind: "restore-end", mark: "m" });
  await etcd.cluster.advance(1000);
  expect(await statuses()).toEqual([200, 200, 200]);
  client.close();
});

test("after the store is replaced, the gateway requests history again, and a watch that resumes at `compact_revision` sees the new store", async () => {
  using requests = spyOn(EtcdStore.prototype, "request");
  const asked = () => requests.mock.calls.filter(([{ kind }]) => kind === "keep-history").length;
  await using etcd = await servedEtcd();
  for (let count = 0; count < 10; count++) await etcd.json("kv/put", { key, value: key });
  const watch = async (start_revision = 0) => {
    const lines = linesOf(await etcd.post("watch", { create_request: { key, start_revision } }));
    await lines.next();
    return async () => (await lines.next()).value.result;
  };
  const next = await watch();
  const askedBefore = asked();
  etcd.cluster.reinstall();
  const { canceled, compact_revision } = await next();
  expect([canceled, compact_revision]).toEqual([true, "1"]);
  await until(() => asked() > askedBefore);
  await (await etcd.cluster.connect()).put("a", "new");
  expect((await (await watch(compact_revision))()).events[0].kv.value).toBe(btoa("new"));
});
