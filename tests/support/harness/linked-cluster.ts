/** A `testCluster` whose links can be slow, and whose frozen processes have small sockets. */
import { spyOn } from "bun:test";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { testCluster } from "../../../src/testing.ts";

const isClient = (address: string): boolean => address.startsWith("127.0.1.");

/** Starts a cluster in which only the clients' links are slow. `prepare` sets up each server. */
export async function clusterBehindLink(roundTripMs: number, { prepare, ...options } = {}) {
  const startServers = SimCluster.prototype.start;
  using start = spyOn(SimCluster.prototype, "start").mockImplementation(function () {
    for (const server of this.servers.values()) prepare?.(server);
    startServers.call(this);
  });
  const cluster = await testCluster(options);
  const link = { roundTripMs };
  const simulation = start.mock.contexts[0];
  const { network } = simulation;
  network.deliveryModel = {
    planDeliveries: ({ from, to, bytes }) => [
      {
        bytes,
        isDuplicate: false,
        delayMs: isClient(from) || isClient(to) ? link.roundTripMs / 2 : 1,
      },
    ],
  };

  /**
   * Freezes a node, or the client that connected first. Its socket keeps the first `socketSize`
   * datagrams and drops the rest. Returns a function that resumes the process.
   */
  function freeze(participant, socketSize: number) {
    const prefix =
      typeof participant === "number" ? simulation.addressName(participant) : "127.0.1.1:";
    let count = 0;
    const overflow = ({ to }) => to.startsWith(prefix) && ++count > socketSize;
    network.rules.add(overflow);
    cluster.pause(participant);
    return () => {
      network.rules.delete(overflow);
      cluster.resume(participant);
    };
  }
  return Object.assign(cluster, { link, freeze, simulation });
}

/** Returns the simulated time that the call takes to settle. */
export async function durationOf(cluster, call: Promise<unknown>): Promise<number> {
  const startedAt = cluster.now;
  await call.catch(() => undefined);
  return cluster.now - startedAt;
}
