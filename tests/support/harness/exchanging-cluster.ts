/** Runs a simulated cluster under load on a lossy network, and observes its key exchanges. */
import { seededRandom } from "../../../src/base/random.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { codes } from "../../../src/protocol/channel/handshake.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";

const clientCount = 3;

/** Each client calls the store `pauseMs` after its last call. Large values use the streams. */
export function runUnderLoad({ seed = 1, ms, pauseMs, lossPercent }) {
  const settings = { datagramBytesMax: 1200, snapshots: { everyEntries: 5000 } };
  const cluster = new SimCluster({ seed, servers: 3, settings });
  const random = seededRandom(seed);
  const seen = { calls: 0, failures: 0, slowestMs: 0, hellos: 0, exchanges: 0, elections: 0 };
  cluster.start();
  const clients = Array.from({ length: clientCount }, () => cluster.client());
  const call = (client, at: number) => {
    const value = new Uint8Array(random.below(4) === 0 ? 5000 : 20);
    return client.submit(
      random.below(3) === 0 ? getOperation(`${at}`) : putOperation(`${at}`, value),
    );
  };
  let requests = clients.map(call);
  cluster.clock.advance(5000);
  requests = clients.map(call);
  const { term } = cluster.leaders()[0].replica.state;
  cluster.network.deliveryModel = {
    planDeliveries({ bytes }) {
      if (bytes[3] === codes.hello) seen.hellos += 1;
      if (random.below(100) < lossPercent) return [];
      if (bytes[3] === codes.exchangeResponse) seen.exchanges += 1;
      return [{ bytes, delayMs: 1 + random.below(3), isDuplicate: false }];
    },
  };
  for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += pauseMs) {
    cluster.clock.advance(pauseMs);
    requests = requests.map((request, at) => {
      const endedAt = request.result === null ? cluster.clock.now() : request.completedAt;
      seen.slowestMs = Math.max(seen.slowestMs, endedAt - request.startedAt);
      if (request.result === null) return request;
      seen[request.result.kind === "committed" ? "calls" : "failures"] += 1;
      return call(clients[at], at);
    });
  }
  const terms = [...cluster.servers.values()].map(({ replica }) => replica.state.term);
  return { ...seen, elections: Math.max(...terms) - term };
}
