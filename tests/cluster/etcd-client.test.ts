/** Runs the tests of the npm package `etcd3` against a single node. */
import { afterAll } from "bun:test";
import { testEtcdClient } from "../support/harness/etcd-client-tests.ts";
import { freePorts } from "../support/harness/ports.ts";
import { buildExecutable, eventually, RealCluster } from "../support/harness/real-cluster.ts";

let cluster: RealCluster;

testEtcdClient(async () => {
  await buildExecutable();
  const basePort = await freePorts();
  const address = `127.0.0.1:${basePort - 1}`;
  cluster = await RealCluster.up({
    size: 1,
    basePort,
    flags: [`--etcd=${address}`, "--etcd-insecure", "--http=off"],
  });
  await eventually("it responds", () => fetch(`http://${address}/version`).catch(() => null));
  return address;
});
afterAll(() => cluster.destroy());
