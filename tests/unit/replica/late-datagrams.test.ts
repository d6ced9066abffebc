/**
 * Tests whole clusters in which datagrams arrive late: after the request was retried, or after the
 * sender or receiver restarted.
 */
import { expect, test } from "bun:test";
import { between } from "../../../src/base/random.ts";
import type { SimRequest } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { deliverReliably } from "../../../src/simulator/network.ts";
import { storeOf } from "../../../src/simulator/server.ts";
import { sampled } from "../../support/harness/sweep.ts";

function startCluster(seed: number) {
  const cluster = new SimCluster({ seed, servers: 3 });
  cluster.start();
  const client = cluster.client();
  const increment = () => client.submit({ kind: "incr", key: "n", by: 1 }, { timeoutMs: 30_000 });
  /** Waits for the requests to complete, and returns the counter value from each reply. */
  const valuesOf = (requests: readonly SimRequest[]) => {
    cluster.runUntil(() => requests.every(({ result }) => result !== null), 30_000);
    return requests.map(({ result }) =>
      result?.kind === "committed" && result.reply.kind === "incremented"
        ? result.reply.value
        : result,
    );
  };
  const storedValues = () =>
    [...cluster.servers.values()].map(({ replica }) =>
      Number(new TextDecoder().decode(storeOf(replica!).keys.peek("n")?.value)),
    );
  return { cluster, client, increment, valuesOf, storedValues };
}

test.each(sampled([1, 2, 3], 3))(
  "replies that arrive after a retry are matched to the right requests (seed %d)",
  (seed) => {
    const { cluster, client, increment, valuesOf, storedValues } = startCluster(seed);
    valuesOf([increment()]);
    cluster.network.deliveryModel = {
      planDeliveries: (sent) => {
        const isReply = sent.to.endsWith(`:${client.address.port}`);
        const delayMs = isReply ? between(cluster.random, { min: 1, max: 3000 }) : 1;
        return [{ ...deliverReliably(sent), delayMs }];
      },
    };
    const requests = Array.from({ length: 8 }, () => {
      cluster.clock.advance(100);
      return increment();
    });
    expect(valuesOf(requests)).toEqual([2, 3, 4, 5, 6, 7, 8, 9]);
    cluster.clock.advance(3000);
    expect(storedValues()).toEqual([9, 9, 9]);
  },
);

test.each(sampled([1, 2, 3], 3))(
  "duplicates of datagrams that were sent before a restart have no effect afterward (seed %d)",
  (seed) => {
    const { cluster, increment, valuesOf, storedValues } = startCluster(seed);
    // Each datagram arrives a second time, up to two seconds later.
    cluster.network.deliveryModel = {
      planDeliveries: (sent) => {
        const delayMs = between(cluster.random, { min: 2, max: 2000 });
        return [deliverReliably(sent), { bytes: sent.bytes, delayMs, isDuplicate: true }];
      },
    };
    let count = 0;
    for (const ids of [[1], [2], [3], [1, 2, 3]]) {
      expect(valuesOf([increment()])).toEqual([++count]);
      const interrupted = increment();
      cluster.clock.advance(between(cluster.random, { min: 1, max: 5 }));
      for (const id of ids) cluster.server(id).kill();
      for (const id of ids) cluster.server(id).start();
      expect(valuesOf([interrupted])).toEqual([++count]);
    }
    cluster.clock.advance(2000);
    expect(cluster.network.counts["duplicates-after-restart"]).toBeGreaterThan(20);
    expect(storedValues()).toEqual([count, count, count]);
  },
);
