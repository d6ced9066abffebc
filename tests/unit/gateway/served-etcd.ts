/** Runs the etcd gateway on a real port, backed by a simulated cluster. */
import { EtcdClient } from "../../../scripts/verify/etcd/client.ts";
import { ClusterObserver } from "../../../src/connection/cluster-observer.ts";
import { EtcdServer } from "../../../src/gateway/etcd/server.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

/**
 * Starts a simulated cluster and an etcd gateway. `node` is the node that the gateway belongs to,
 * or null if it serves the whole cluster. Simulated time advances as fast as possible until the
 * result is disposed.
 */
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

/**
 * Calls `find` once per event loop iteration until it returns a truthy value, and returns that
 * value.
 */
export async function until<Value>(find: () => Value | Promise<Value>) {
  for (;;) {
    const found = await find();
    if (found) return found;
    await new Promise(setImmediate);
  }
}

/** Yields the JSON object on each line of a streaming response. */
export async function* linesOf(response: Response) {
  let text = "";
  for await (const chunk of response.body!) {
    const lines = (text + Buffer.from(chunk).toString()).split("\n");
    text = lines.pop()!;
    for (const line of lines) yield JSON.parse(line);
  }
}
