/** The server for etcd clients on a port of its own, in front of a simulated cluster. */
import { EtcdClient } from "../../../scripts/verify/etcd/client.ts";
import { ClusterObserver } from "../../../src/connection/cluster-observer.ts";
import { EtcdServer } from "../../../src/gateway/etcd/server.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

/** `node`: the one that the server belongs to. Simulated time runs as fast as it can, until the end of the test. */
export async function servedEtcd({ nodes = 1, node = null, ...options } = {}) {
  const { cluster, target, servers } = await simulatedEtcd(nodes);
  let isRunning = true;
  const time = (async () => {
    while (isRunning) await cluster.advance(2);
  })();
  const observer = new ClusterObserver({ ...target, clusterId: target.cluster, timeoutMs: 1000 });
  const actions = [];
  const server = await EtcdServer.listen({
    ...{ listen: { host: "127.0.0.1", port: 0 }, tls: null, target },
    identity: { node: target.nodes.find(({ id }) => id === node) ?? null, urls: [] },
    observe: (members) => observer.observe(members),
    control: async (action) => void actions.push(action),
    ...options,
  });
  const address = `127.0.0.1:${server.port}`;
  const grpc = new EtcdClient(address);
  const get = (path: string, init?: RequestInit) => fetch(`http://${address}${path}`, init);
  const post = (path: string, request: object = {}, init: RequestInit = {}) =>
    get(`/v3/${path}`, { method: "POST", body: JSON.stringify(request), ...init });
  return {
    ...{ cluster, servers, target, server, address, grpc, actions, get, post },
    json: async (path: string, request?: object) => (await post(path, request)).json(),
    async [Symbol.asyncDispose]() {
      grpc.close();
      server.stop();
      observer.close();
      isRunning = false;
      await time;
    },
  };
}

/** Asks in each turn of the event loop. */
export async function until<Value>(find: () => Value | Promise<Value>) {
  for (;;) {
    const found = await find();
    if (found) return found;
    await new Promise(setImmediate);
  }
}

/** The objects in the lines of a response without an end. */
export async function* linesOf(response: Response) {
  let text = "";
  for await (const chunk of response.body!) {
    const lines = (text + Buffer.from(chunk).toString()).split("\n");
    text = lines.pop()!;
    for (const line of lines) yield JSON.parse(line);
  }
}
