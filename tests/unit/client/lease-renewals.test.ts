/** Tests that lease renewals are queued while too many are in flight. */
import { expect, test } from "bun:test";
import { LeaseRenewals } from "../../../src/client/locks/lease-renewals.ts";

test("each response frees a slot for the next renewal request", () => {
  const open = [];
  const host = { submit: (_, onResult) => open.push(onResult) };
  const renewals = new LeaseRenewals(host, 1);
  const renewed = [];
  const renew = (lease: number) => {
    renewals.add({ lease, deadline: 1000, onResult: () => renewed.push(lease) });
    renewals.flush();
  };
  renew(1);
  for (const lease of [2, 3, 4]) {
    renew(lease);
    expect(open).toHaveLength(1);
    open.shift()({ kind: "committed", reply: { kind: "lease-renewed", ttlMs: 1000 } });
    renewals.flush();
  }
  expect(renewed).toEqual([1, 2, 3]);
});
