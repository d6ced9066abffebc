/**
 * `cluster gateway`: the HTTP server of a node or a cluster. `node --http` and `cluster up` start it as a separate process.
 */
import { resolve } from "node:path";
import { formatAddress } from "../../../base/address.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { defaultDatagramBytes } from "../../../base/network.ts";
import { readClusterFile } from "../../../devcluster/cluster-file.ts";
import type { ControlAction } from "../../../gateway/control-action.ts";
import { readPage } from "../../../gateway/page.ts";
import { Gateway } from "../../../gateway/server.ts";
import type { GatewayMessage } from "../../../node/gateway-process.ts";
import { runAdminRequest } from "../../../platform/node-client.ts";
import { address, flag, option } from "../../args/flag-values.ts";
import { resolveTarget, type Target, targetArgs } from "../../args/target.ts";
import { command } from "../../command.ts";
import { Signals } from "../../signals.ts";
import { resolveNodes } from "../client/context.ts";
import { requestControl } from "./control-commands.ts";
import { readHttpCertificate, tlsArgs } from "./tls.ts";

const transferTimeoutMs = 10_000;

export const gatewayCommand = command({
  name: "gateway",
  description:
    "Serve health checks, metrics and the live page of a cluster over HTTP, until interrupted. `cluster up` and `node --http` start it, too.",
  args: {
    http: option("Address of the HTTP server", address, { default: "127.0.0.1:7100" }),
    ...tlsArgs,
    local: flag(
      "Health checks and metrics are those of the first node in --nodes, not of all nodes",
    ),
    ...targetArgs,
  },
  examples: {
    "rusty-boat cluster gateway": "a page for the cluster on this machine",
    "rusty-boat cluster gateway --http 0.0.0.0:443 --http-cert c.pem --http-key k.pem --nodes 10.0.0.1:7101":
      "for a cluster on other machines",
  },
  async run({ args, context }) {
    const target = resolveTarget(args);
    const { http: listen } = args;
    const tls = readHttpCertificate(args);
    const nodes = await resolveNodes(target);
    const token = readClusterFile(resolve(args.data))?.supervisor?.token ?? null;
    const gateway = new Gateway({
      listen,
      tls,
      nodes,
      page: readPage(),
      token: target.isLocalCluster ? token : null,
      origins: args["http-origin"] ?? [],
      ownNode: args.local === true ? (nodes[0] ?? null) : null,
      clusterId: target.clusterId,
      keys: target.keys,
      hasSecret: target.secretFile !== null,
      datagramBytesMax: defaultDatagramBytes(nodes.map((node) => node.address)),
      control: (action) => executeControl(action, args.data, target),
      controlsProcesses: target.isLocalCluster,
    });
    const { port } = gateway;
    const url = `${tls === null ? "http" : "https"}://${formatAddress({ ...listen, port })}/`;
    await context.messages.printLine(`serving ${url}`);
    process.send?.({ port } satisfies GatewayMessage);
    const parentEnded = new Promise((resolve) => process.on("disconnect", resolve));
    const signals = new Signals();
    await Promise.race([signals.next(), ...(process.send === undefined ? [] : [parentEnded])]);
    signals.close();
    await gateway.stop();
    return exitCodes.ok;
  },
});

export async function executeControl(
  action: ControlAction,
  data: string,
  target: Target,
): Promise<void> {
  if (action.kind !== "transfer") {
    await requestControl(data, action);
    return;
  }
  const result = await runAdminRequest({
    action: { kind: "transfer", target: action.node },
    nodes: () => target.nodes.map((node) => node.address),
    clusterId: target.clusterId,
    keys: target.keys,
    timeoutMs: transferTimeoutMs,
  });
  if (result.kind === "done") return;
  throw new OperatorError({
    code: "not-transferred",
    message: `node ${action.node} is not the leader`,
    reason: result.reason ?? "no leader responds",
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.notApplied,
  });
}
