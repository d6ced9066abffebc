/** Tests how a write ends if the node keeps it waiting for a restore. */
import { expect, test } from "bun:test";
import { classifyResult } from "../../../src/client/failure.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { deliverReliably } from "../../../src/simulator/network.ts";

test("writes over a slow link fail as not applied during a restore, and succeed if it ends in time", () => {
  const cluster = new SimCluster({ seed: 1, servers: 1 });
  cluster.network.deliveryModel = {
    planDeliveries: (sent) => [{ ...deliverReliably(sent), delayMs: 40 }],
  };
  cluster.start();
  cluster.clock.advance(3000);
  const client = cluster.client();
  const successor = { id: 2 ** 45, parent: 2 ** 44, revision: 2 ** 40 };
  client.submit({ kind: "restore-begin", mark: "m", successor });
  cluster.clock.advance(2000);
  const put = (timeoutMs: number) =>
    client.submit(putOperation("k", new Uint8Array()), { timeoutMs });
  const early = Array.from({ length: 20 }, () => put(2000));
  const late = put(4000);
  cluster.clock.advance(2500);
  for (const { result } of early)
    expect(classifyResult(result)).toMatchObject({
      applied: "no",
      reason: expect.stringContaining("restore"),
    });
  client.submit({ kind: "restore-end", mark: "m" });
  cluster.clock.advance(1500);
  expect(late.result.kind).toBe("committed");
});
