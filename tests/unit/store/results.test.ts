/** Tests that the result which the clients expect for a read is the reply that the store gives. */

import { expect, test } from "bun:test";
import { requestResult } from "../../../src/connection/request-result.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { findLease, leasesFrom } from "../../../src/operations/lease-lookup.ts";
import { readStore } from "../../../src/store/store.ts";
import { SessionStore } from "./session-store.ts";

test("a result is returned, and any other reply goes to the caller's handler", async () => {
  const bench = new SessionStore();
  const read = async (operation) => readStore(bench.store, operation);
  const write = async (operation) => bench.write(operation);
  const declined = ({ kind }) => `declined: ${kind}`;
  const put = putOperation("k", Uint8Array.of(1), { condition: { kind: "absent" } });
  expect(await requestResult(read, getOperation("k"), declined)).toBe("declined: absent");
  expect(await requestResult(write, put, declined)).toMatchObject({ kind: "written" });
  expect(await requestResult(write, put, declined)).toBe("declined: condition-failed");
  expect(await requestResult(read, getOperation("k"), declined)).toMatchObject({ kind: "found" });
});

test("the lookup of a lease does not mistake the next lease for it", () => {
  const bench = new SessionStore();
  const put = putOperation("k", Uint8Array.of(1), { expiry: { kind: "ttl", ttlMs: 5000 } });
  const { lease } = bench.write(put);
  const lookUp = (id) => findLease(readStore(bench.store, leasesFrom(id)), id);
  expect(lookUp(lease)).toMatchObject({ lease, remainingMs: 5000 });
  expect([lookUp(lease - 1), lookUp(0)]).toEqual([null, null]);
});
