/** Copies data from a real Valkey server, as docs/guides/redis.md describes. */
import { expect, test } from "bun:test";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { lacksProgram } from "../../support/harness/skip.ts";
import { AsyncFunction, hourMs, useServers } from "./bullmq-support.ts";

const isSkipped = lacksProgram("valkey-server");
const s = isSkipped ? null : useServers();
const [script] = blocksIn("guides/redis.md#Copying existing data", "js");
const copy = AsyncFunction("redis", "boat", script);

test.skipIf(isSkipped)("the matching strings are copied with their bytes and TTLs", async () => {
  const { redis, boat } = s;
  await redis.mset(Array.from({ length: 2500 }, (_, at) => [`app:n${at}`, at]).flat());
  await redis.mset("app:bytes", Buffer.from([0, 255]), "app:empty", "", "other", "v");
  await redis.set("app:tökén", "v", "PX", hourMs);
  await redis.hset("app:hash", "field", "v");
  await copy(redis, boat);
  expect(await boat.count({ prefix: "" })).toBe(2503);
  expect([...(await boat.get("app:bytes")).bytes]).toEqual([0, 255]);
  expect(await boat.increment("app:n41")).toBe(42);
  expect(await boat.ttl("app:empty")).toBe(Infinity);
  expect((await boat.ttl("app:tökén")) / hourMs).toBeCloseTo(1, 1);
});

test.skipIf(isSkipped)("keys that expire during the copy do not become permanent", async () => {
  const redis = {
    scanStream: () => [["expired", "expiring"]],
    pttl: (key) => (key === "expired" ? -2 : 0),
    getBuffer: (key) => (key === "expired" ? null : Buffer.from("v")),
  };
  await copy(redis, s.boat);
  expect(await s.boat.get("expired")).toBeNull();
  expect((await s.boat.ttl("expiring")) ?? 0).toBeLessThanOrEqual(100);
});
