/**
 * `cluster etcd`: serves etcd's API for a cluster. `node --etcd` and `cluster up --etcd` start it as a separate process.
 */
import { formatAddress } from "../../../base/address.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import { defaultDatagramBytes } from "../../../base/network.ts";
import { EtcdServer, type EtcdServerOptions } from "../../../gateway/etcd/server.ts";
import type { GatewayMessage } from "../../../node/gateway-process.ts";
import { ClusterObserver } from "../../../platform/cluster-observer.ts";
import { resolveTarget, targetArgs } from "../../args/target.ts";
import { command } from "../../command.ts";
import { Signals } from "../../signals.ts";
import { resolveNodes } from "../client/context.ts";
import { executeControl } from "./gateway.ts";
import { etcdArgs, readEtcdCertificates } from "./tls.ts";

const observeMs = 1000;

export const etcdCommand = command({
  name: "etcd",
  description:
    "Serve etcd's API for a cluster, until interrupted. `cluster up --etcd` and `node --etcd` start it, too.",
  args: { ...etcdArgs, ...targetArgs },
  examples: {
    "rusty-boat cluster etcd":
      "etcdctl and other clients of etcd can use the cluster on this machine",
  },
  async run({ args, context }) {
    const { etcd: listen = { host: "127.0.0.1", port: 2379 } } = args;
    const tls = readEtcdCertificates(args);
    const target = resolveTarget(args);
    const { clusterId, keys } = target;
    const nodes = await resolveNodes(target);
    const datagramBytesMax = defaultDatagramBytes(nodes.map((node) => node.address));
    const observer = new ClusterObserver({ nodes, clusterId, keys, timeoutMs: observeMs });
    const server = await listenOn({
      listen,
      tls,
      observe: () => observer.observe(),
      target: { nodes, cluster: clusterId, keys, datagramBytesMax },
      control: (action) => executeControl(action, args.data, target),
    });
    const { port } = server;
    const url = `${tls === null ? "http" : "https"}://${formatAddress({ ...listen, port })}`;
    await context.messages.printLine(`serving etcd's API on ${url}`);
    process.send?.({ port } satisfies GatewayMessage);
    const parentEnded = new Promise((resolve) => process.on("disconnect", resolve));
    const signals = new Signals();
    await Promise.race([signals.next(), ...(process.send === undefined ? [] : [parentEnded])]);
    signals.close();
    server.stop();
    observer.close();
    return exitCodes.ok;
  },
});

async function listenOn(options: EtcdServerOptions): Promise<EtcdServer> {
  try {
    return await EtcdServer.listen(options);
  } catch (error) {
    throw new OperatorError({
      code: errorCode(error) === "EADDRINUSE" ? "port-in-use" : "cannot-listen",
      message: `cannot serve etcd's API on ${formatAddress(options.listen)}`,
      reason: errorMessage(error),
      suggestions: ["use another port: --etcd HOST:PORT"],
      exitCode: exitCodes.environment,
    });
  }
}
