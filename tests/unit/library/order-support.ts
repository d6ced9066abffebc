/** What the tests of the order of calls share. */
import { storeOf } from "../../../src/simulator/server.ts";
import { clusterBehindLink } from "../../support/harness/linked-cluster.ts";

export const times = (length, make) => Array.from({ length }, (_, at) => make(at));
export const outcomeOf = (call) =>
  call.then(
    () => "ok",
    ({ code, applied }) => `${code} ${applied}`,
  );
export const textOf = async (call) => (await call)?.text() ?? null;

/** `delay` holds back the datagrams that the first client sends while its function runs. */
export async function start(options = {}) {
  const cluster = await clusterBehindLink(10, options);
  const [boat, other] = [await cluster.connect(), await cluster.connect()];
  for (const client of [boat, boat, boat, other]) await client.put("session", "");
  const { network } = cluster.simulation;
  const usual = network.deliveryModel;
  async function delay(delayMs, makeCall) {
    network.deliveryModel = {
      planDeliveries: (sent, now) =>
        sent.from.startsWith("127.0.1.1:")
          ? [{ bytes: sent.bytes, delayMs }]
          : usual.planDeliveries(sent, now),
    };
    const call = makeCall();
    call.catch(() => undefined);
    await cluster.advance(1);
    network.deliveryModel = usual;
    return [call];
  }
  const leader = cluster.simulation.server(await cluster.leader());
  return { cluster, boat, other, delay, leader, [Symbol.dispose]: () => cluster.close() };
}

/** Lets the leader refuse every read that goes through the log, or only the first ones. */
export function refuseLoggedReads({ replica }, countMax = Infinity) {
  const { admission } = replica.clientService;
  const passesThrottle = admission.passesThrottle.bind(admission);
  let count = 0;
  admission.passesThrottle = (write, proposal) =>
    !(proposal.isRead && count++ < countMax) && passesThrottle(write, proposal);
}

/** Makes the store compact its history at every write. */
export function dropHistory({ cluster }) {
  for (const { replica } of cluster.simulation.servers.values()) {
    const { keys } = storeOf(replica);
    keys.limits = { ...keys.limits, historyChangesMax: 0 };
  }
}
