/** Creates the etcd gateway's store on top of a simulated cluster. */
import { spyOn } from "bun:test";
import { Client, machineOf } from "../../../src/connection/client.ts";
import { EtcdStore } from "../../../src/gateway/etcd/store.ts";
import { Boat } from "../../../src/library/boat.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { testCluster } from "../../../src/testing.ts";

export async function simulatedEtcd(nodes = 1, level?: number, seed = 1) {
  const servers = [];
  const { start } = SimCluster.prototype;
  const starting = spyOn(SimCluster.prototype, "start").mockImplementation(function () {
    servers.push(...this.servers.values());
    if (level !== undefined) for (const server of servers) server.changeRelease(level);
    start.call(this);
  });
  const cluster = await testCluster({ nodes, seed }).finally(() => starting.mockRestore());
  const open = spyOn(Boat, "open");
  const boat = await cluster.connect();
  const [target] = open.mock.calls[0]!;
  open.mockRestore();
  const client = await Client.open(target);
  // Advance simulated time while a request is waiting for its response.
  const request = client.request.bind(client);
  client.request = (sent) => machineOf(target).wait(request(sent));
  const submitToNode = client.submitToNode.bind(client);
  client.submitToNode = async (sent) => {
    const result = await machineOf(target).wait(submitToNode(sent));
    const isPending =
      result.kind === "node-response" &&
      result.response.kind === "backup" &&
      result.response.answer.kind === "pending";
    // The caller sleeps on the simulated clock before it polls again, so the clock has to advance.
    if (isPending) void cluster.advance("1s");
    return result;
  };
  return { cluster, servers, boat, target, client, store: new EtcdStore(client, target.cluster) };
}
