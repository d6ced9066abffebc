/** Tests how host names are resolved and refreshed while a process is running. */
import { expect, test } from "bun:test";
import { type Millis, millis } from "../../../src/base/ids.ts";
import { HostResolver } from "../../../src/platform/resolve-host.ts";
import { settle } from "../../support/harness/stubs.ts";

/**
 * Returns a resolver whose lookups complete immediately and whose clock advances only when the test
 * calls `wait`.
 */
function fakeResolver() {
  const names = new Map<string, readonly string[]>();
  const failures: string[] = [];
  let now: Millis = millis(0);
  const resolver = new HostResolver({
    lookup: async (host) => names.get(host) ?? [],
    clock: { now: () => now },
    onFailure: (host) => failures.push(host),
  });
  /** Starts a lookup if one is due, waits for it, and returns the host's addresses. */
  const addressesOf = async (host: string): Promise<readonly string[]> => {
    resolver.addressesOf(host);
    await settle();
    return resolver.addressesOf(host);
  };
  return { names, failures, addressesOf, wait: (ms: number) => (now = millis(now + ms)) };
}

test("a name is looked up again periodically while it is in use", async () => {
  const { names, addressesOf, wait } = fakeResolver();
  names.set("db-2", ["10.0.0.2"]);
  expect(await addressesOf("db-2")).toEqual(["10.0.0.2"]);
  names.set("db-2", ["10.0.0.9"]);
  expect(await addressesOf("db-2")).toEqual(["10.0.0.2"]);
  wait(1000);
  expect(await addressesOf("db-2")).toEqual(["10.0.0.9"]);
});

test("a name that cannot be resolved is reported once and keeps its last known address", async () => {
  const { names, failures, addressesOf, wait } = fakeResolver();
  expect(await addressesOf("db-2")).toEqual([]);
  wait(1000);
  expect(await addressesOf("db-2")).toEqual([]);
  expect(failures).toEqual(["db-2"]);
  names.set("db-2", ["10.0.0.2"]);
  wait(1000);
  expect(await addressesOf("db-2")).toEqual(["10.0.0.2"]);
  names.delete("db-2");
  wait(1000);
  expect(await addressesOf("db-2")).toEqual(["10.0.0.2"]);
  expect(failures).toEqual(["db-2", "db-2"]);
});

test("IP addresses and localhost need no lookup", async () => {
  const { failures, addressesOf } = fakeResolver();
  expect(await addressesOf("10.0.0.1")).toEqual(["10.0.0.1"]);
  expect(await addressesOf("0:0::1")).toEqual(["::1"]);
  expect(await addressesOf("localhost")).toEqual(["127.0.0.1"]);
  expect(failures).toEqual([]);
});

test("unused names are evicted from the cache, and a full cache still serves the names that it holds", async () => {
  const { names, addressesOf, wait } = fakeResolver();
  for (let at = 0; at <= 256; at++) names.set(`db-${at}`, [`10.0.1.${at}`]);
  for (let at = 0; at < 256; at++) await addressesOf(`db-${at}`);
  expect(await addressesOf("db-256")).toEqual([]);
  expect(await addressesOf("10.0.0.1")).toEqual(["10.0.0.1"]);
  wait(9_999);
  expect(await addressesOf("db-0")).toEqual(["10.0.1.0"]);
  expect(await addressesOf("db-256")).toEqual([]);
  wait(1);
  expect(await addressesOf("db-256")).toEqual(["10.0.1.256"]);
});
