/**
 * `cluster gateway` runs the HTTP server for a node or a cluster, and `cluster etcd` serves the
 * etcd API. The `node` and `cluster up` commands start these servers as separate processes.
 */

import { randomBytes } from "node:crypto";
import { resolve } from "node:path";
import { type Address, formatAddress } from "../../../base/address.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import type { NodeAddress } from "../../../client/nodes.ts";
import { ClusterObserver } from "../../../connection/cluster-observer.ts";
import { type AdminResult, runAdminRequest } from "../../../connection/node-client.ts";
import { readClusterFile } from "../../../devcluster/cluster-file.ts";
import { findFolderNode } from "../../../embedded/sharing/folder-client.ts";
import { secretAdvice } from "../../../gateway/access.ts";
import {
  type CertificateFiles,
  CertificateFollower,
  type Certificates,
} from "../../../gateway/certificates.ts";
import type { ControlAction, Faults } from "../../../gateway/control-action.ts";
import type { GatewayMessage } from "../../../gateway/gateway-process.ts";
import { refusalMessages } from "../../../node/join.ts";
import { garbageCollector } from "../../../platform/garbage-collector.ts";
import { loopbackHost } from "../../../platform/local-hosts.ts";
import { memoryLimitBytes } from "../../../platform/resources.ts";
import { address, flag, option } from "../../args/flag-values.ts";
import { resolveTarget, type Target, targetArgs } from "../../args/target.ts";
import { type CommandContext, command, flagNames } from "../../command.ts";
import { exitProcess, Signals, signalExitCode } from "../../signals.ts";
import { resolveEndpoint } from "../client/context.ts";
import { requestControl } from "./control-commands.ts";
import { pendingReasons } from "./members.ts";
import {
  checkEtcdAccess,
  etcdArgs,
  etcdFiles,
  httpFiles,
  readEtcdCertificates,
  readHttpCertificate,
  tlsArgs,
  warnIfEtcdIsOpen,
} from "./tls.ts";

const transferTimeoutMs = 10_000;
const faultsTimeoutMs = 1000;

export const gatewayCommand = command({
  description:
    "Serve a cluster's health checks, metrics and web UI over HTTP until interrupted. `cluster up` and `node --http` also start this server.",
  args: {
    http: option("Address of the HTTP server", address, {
      default: formatAddress({ host: loopbackHost(), port: 7100 }),
    }),
    ...tlsArgs,
    local: flag("Report health checks and metrics for the first node in --nodes only"),
    insecure: flag(
      "If the store has no secret, let everyone who reaches the server read and change it without a key",
    ),
    ...targetArgs,
  },
  examples: {
    "rusty-boat cluster gateway": "serve the web UI for the cluster on this machine",
    "rusty-boat cluster gateway --data ./state": "for an application's embedded node",
    "rusty-boat cluster gateway --http 0.0.0.0:443 --http-cert c.pem --http-key k.pem --nodes 10.0.0.1:7101":
      "for a cluster on other machines",
  },
  // RUSTY_BOAT_INSECURE is meant for `node`, and must not open an application's private store.
  variableFlags: ["http", ...flagNames(tlsArgs), "local"],
  run: ({ args, context }) =>
    reportingFailure(async () => {
      const target = await resolveTarget(args);
      const { http: listen } = args;
      const tls = readHttpCertificate(args);
      const { nodes, namedNodes, datagramBytesMax, machine } = await resolveEndpoint(target);
      const hasSecret = await hasStoreSecret(target, args.data);
      const isInsecure = args.insecure === true;
      // A store without a secret has no access keys, so the gateway generates a sign-in token for
      // the web UI. A node's own gateway does not, because the token would end up in the node's log.
      const ownToken =
        !hasSecret && (target.embeddedLog !== undefined || !isInsecure)
          ? randomBytes(24).toString("base64url")
          : null;
      const token = target.isLocalCluster
        ? (readClusterFile(resolve(args.data))?.supervisor?.token ?? null)
        : ownToken;
      const isFoundByFolder = target.isLocalCluster || target.embeddedLog !== undefined;
      // The HTTP server is loaded lazily because the etcd server's process does not need it.
      const { Gateway } = await import("../../../gateway/server.ts");
      const gateway = await listenOn(
        "--http",
        listen,
        () =>
          new Gateway({
            listen,
            tls,
            nodes,
            namedNodes,
            token,
            origins: args["http-origin"] ?? [],
            path: args["http-path"] ?? "",
            ownNode: args.local === true ? (nodes[0] ?? null) : null,
            isSupervised: target.isLocalCluster && hasParent(),
            clusterId: target.clusterId,
            keys: target.keys,
            hasSecret,
            isInsecure,
            onMissingSecret: () =>
              void context.messages
                .printLine(
                  `warning: refused a client, because the store has no secret\n  ${secretAdvice}`,
                )
                .catch(() => undefined),
            datagramBytesMax,
            machine,
            control: (action, members) => executeControl(action, args.data, target, members),
            controlsProcesses: target.isLocalCluster,
            readFaults: target.isLocalCluster ? () => readFaults(args.data) : undefined,
            dataFolder: isFoundByFolder ? resolve(args.data) : undefined,
          }),
      );
      const { port } = gateway;
      const url = `${tls === null ? "http" : "https"}://${formatAddress({ ...listen, port })}/`;
      // Scripts read the addresses from these two lines, so their wording must not change.
      await context.messages.printLine(`serving ${url}`);
      if (ownToken !== null)
        await context.messages.printLine(`the console: ${url}#key=${ownToken}`);
      await serveUntilStopped(gateway, context, { files: httpFiles(args), tls });
    }),
});

/**
 * Returns whether the nodes appear to require a key. A running embedded node is asked, because
 * passing `--secret-file` to the gateway alone does not protect the store.
 */
async function hasStoreSecret({ secretFile, embeddedLog }: Target, data: string): Promise<boolean> {
  if (secretFile === null) return false;
  const node = embeddedLog === undefined ? null : await findFolderNode(resolve(data));
  // The cluster ID is 0 if the application has not responded.
  return node === null || node.cluster === 0 || node.secretFile !== null;
}

const observeMs = 1000;

export const etcdCommand = command({
  description:
    "Serve the etcd API for a cluster until interrupted. `cluster up --etcd` and `node --etcd` also start this server.",
  args: {
    ...etcdArgs,
    local: flag("Identify as the first node in --nodes instead of the leader"),
    ...targetArgs,
  },
  examples: {
    "rusty-boat cluster etcd --etcd-insecure":
      "let every local etcd client use the cluster on this machine",
  },
  variableFlags: [...flagNames(etcdArgs), "local"],
  run: ({ args, context }) =>
    reportingFailure(async () => {
      const { etcd: listen = { host: loopbackHost(), port: 2379 } } = args;
      const tls = readEtcdCertificates(args);
      const target = await resolveTarget(args);
      const isProtected = target.secretFile !== null || target.embeddedLog !== undefined;
      checkEtcdAccess({ ...args, etcd: listen }, { isProtected });
      const endpoint = await resolveEndpoint(target);
      const observer = new ClusterObserver({
        ...target,
        nodes: endpoint.nodes,
        namedNodes: endpoint.namedNodes,
        timeoutMs: observeMs,
      });
      // This process shares the machine with a node, so we limit the process to half of the
      // available memory. With a lower limit, the process would spend more time on garbage
      // collection.
      garbageCollector.setMemoryMax(memoryLimitBytes() / 2);
      // The etcd server is loaded lazily because the HTTP server's process does not need it.
      const { EtcdServer } = await import("../../../gateway/etcd/server.ts");
      const server = await listenOn("--etcd", listen, () =>
        EtcdServer.listen({
          listen,
          tls,
          hostNames: args["etcd-host"] ?? [],
          observe: (members) => observer.observe(members),
          target: endpoint,
          warn: (problem) => void context.messages.printLine(`warning: ${problem}`),
          progressMs: args["etcd-progress-interval"],
          identity: {
            node: args.local === true ? (endpoint.nodes[0] ?? null) : null,
            urls: args["etcd-advertise"] ?? [],
          },
          control: (action, members) => executeControl(action, args.data, target, members),
        }),
      );
      const { port } = server;
      const url = `${tls === null ? "http" : "https"}://${formatAddress({ ...listen, port })}`;
      // Scripts wait for this line and read the address from it, so its wording must not change.
      await context.messages.printLine(`serving etcd's API on ${url}`);
      await warnIfEtcdIsOpen(context, args);
      await serveUntilStopped(server, context, { files: etcdFiles(args), tls });
      observer.close();
    }),
});

const readFaults = (data: string): Promise<readonly Faults[]> =>
  requestControl(data, { kind: "state" }, faultsTimeoutMs).then(
    ({ faults }) => faults,
    () => [],
  );

function explainFailedTransfer(result: Exclude<AdminResult, { readonly kind: "done" }>): string {
  if (result.kind === "refused") return refusalMessages[result.reason];
  return result.reason === null ? "no leader responds" : pendingReasons[result.reason];
}

async function executeControl(
  action: ControlAction,
  data: string,
  target: Target,
  members: readonly NodeAddress[],
): Promise<void> {
  if (action.kind !== "transfer") {
    await requestControl(data, action);
    return;
  }
  const result = await runAdminRequest({
    action: { kind: "transfer", target: action.node },
    nodes: () => members.map((node) => node.address),
    clusterId: target.clusterId,
    keys: target.keys,
    machine: target.machine,
    timeoutMs: transferTimeoutMs,
  });
  if (result.kind === "done") return;
  throw new OperatorError({
    code: "not-transferred",
    message: `node ${action.node} is not the leader`,
    reason: explainFailedTransfer(result),
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.notApplied,
  });
}

/**
 * Starts a server by calling `start`. Converts a failure, such as a port that is in use, into an
 * `OperatorError`.
 */
async function listenOn<Server>(
  flag: "--http" | "--etcd",
  listen: Address,
  start: () => Server | Promise<Server>,
): Promise<Server> {
  try {
    return await start();
  } catch (error) {
    const code = errorCode(error) ?? "";
    const advice = /SSL|TLS/.test(code)
      ? `pass another certificate: ${flag}-cert FILE ${flag}-key FILE`
      : `use another ${code === "EADDRINUSE" || code === "EACCES" ? "port" : "address"}: ${flag} HOST:PORT`;
    throw new OperatorError({
      code: code === "EADDRINUSE" ? "port-in-use" : "cannot-listen",
      message: `cannot serve ${flag === "--http" ? "HTTP" : "the etcd API"} on ${formatAddress(listen)}`,
      reason: errorMessage(error),
      suggestions: [advice],
      exitCode: exitCodes.environment,
    });
  }
}

const hasParent = (): boolean => process.send !== undefined;

function tellParent(message: GatewayMessage): void {
  if (process.connected) process.send?.(message);
}

/**
 * Runs `serve` and reports any failure to the parent process, which shows the reason in `/readyz`
 * and `cluster doctor`.
 */
async function reportingFailure(serve: () => Promise<void>): Promise<undefined> {
  try {
    await serve();
  } catch (error) {
    const details = error instanceof OperatorError ? error.details : null;
    const problem =
      details === null ? errorMessage(error) : `${details.message}: ${details.reason}`;
    tellParent({ port: null, problem });
    throw error;
  }
}

type ListeningServer = {
  readonly port: number;
  useCertificates(certificates: Certificates): void;
  /** Waits for calls in progress to finish, then stops the server. */
  drain(): Promise<void>;
};

/**
 * The interval at which the server checks its certificate files and reports to the parent process.
 */
const reportMs = 500;

/**
 * Keeps a server running until a signal arrives or the parent process exits, and then shuts the
 * server down gracefully. In the meantime, this function reports to the parent process and reloads
 * the certificates whenever their files change.
 */
async function serveUntilStopped(
  server: ListeningServer,
  { messages }: CommandContext,
  { files, tls }: { readonly files: CertificateFiles; readonly tls: Certificates | null },
): Promise<void> {
  const signals = new Signals();
  const log = (text: string): void => void messages.printLine(text);
  const use = (next: Certificates): void => server.useCertificates(next);
  const follower = tls === null ? null : new CertificateFollower(files, tls, { use, log });
  const { port } = server;
  let problem: string | null = null;
  const report = (): void => {
    follower?.refresh();
    const previous = problem;
    problem = follower?.problem ?? null;
    if (problem !== null && problem !== previous) log(`warning: ${problem}`);
    tellParent({ port, problem });
  };
  report();
  const timer = setInterval(report, reportMs);
  const parentEnded = new Promise((resolve) => process.on("disconnect", resolve));
  if (!hasParent() || process.connected)
    await Promise.race([signals.next(), ...(hasParent() ? [parentEnded] : [])]);
  clearInterval(timer);
  // A standalone gateway exits immediately on a second signal. However, a gateway with a parent
  // process ignores a second signal, which may just be a duplicate of the first. For example, a
  // service manager may signal both processes, and the parent then forwards its own signal to the
  // gateway.
  if (!hasParent()) void signals.next().then((name) => exitProcess(signalExitCode(name)));
  await server.drain();
  signals.close();
}
