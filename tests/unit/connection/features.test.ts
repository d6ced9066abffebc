/** Tests how a connection tracks the cluster's feature level. */
import { expect, test } from "bun:test";
import { addMs } from "../../../src/base/ids.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { featureLevels, ifSupported } from "../../../src/connection/features.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { simulatedEtcd } from "../gateway/simulated-etcd.ts";

const range = { prefix: "", from: "", to: "" };
const examples = {
  "shared-renewals": { kind: "leases-keep-alive", leases: [1, 2] },
  "unbounded-writes": { kind: "delete-range", ...range, isUnbounded: true },
  jump: { kind: "jump", revision: 5, compactsAlways: false },
};

test.each(Object.entries(examples))(
  "the feature table lists the same level for %s as its operation requires",
  (feature, operation) => {
    expect(featureLevels[feature]).toBe(levelOfOperation(operation));
  },
);

test("a rejected feature is not tried again until a status shows that the cluster was upgraded", async () => {
  const { cluster, client, store, servers } = await simulatedEtcd(1, 1);
  const connection = new Connection(client);
  let attempts = 0;
  const remove = () =>
    connection.using("unbounded-writes", () => {
      attempts++;
      return store.request(examples["unbounded-writes"]);
    });
  const ask = (query) =>
    client.submitToNode({
      address: client.report()[0].address,
      query,
      deadline: addMs(client.now, 5000),
    });
  expect(await remove()).toBeNull();
  await ask({ kind: "status" });
  expect([await remove(), attempts, connection.canShareRenewals()]).toEqual([null, 1, false]);

  await cluster.kill(1);
  servers[0].changeRelease(latestLevel);
  await cluster.restart(1);
  await cluster.advance("3s");
  await ask({ kind: "status" });
  expect(connection.supports("jump")).toBe(false);
  await ask({ kind: "admin", command: { kind: "upgrade", level: latestLevel } });
  await cluster.advance("1s");
  await ask({ kind: "status" });
  expect(await remove()).toMatchObject({ kind: "range-deleted" });
  cluster.close();
});

test("only a level-too-low error triggers the fallback", async () => {
  for (const refusal of [{ code: "level-too-low" }, { details: { code: "level-too-low" } }])
    expect(await ifSupported(Promise.reject(refusal))).toBeNull();
  for (const error of [{ code: "outcome-unknown" }, new Error("level-too-low"), undefined])
    await expect(ifSupported(Promise.reject(error))).rejects.toBe(error);
});
