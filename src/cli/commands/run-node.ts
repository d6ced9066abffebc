/**
 * Runs a node as a standalone process. It builds on node/start-node.ts, adding signal handling,
 * messages from the supervisor, and the gateway processes.
 */

import { resolve } from "node:path";
import { formatAddress } from "../../base/address.ts";
import { formatDuration } from "../../base/duration.ts";
import type { ExitCode } from "../../base/error.ts";
import { exitCodes } from "../../base/error.ts";
import { isStartedByClusterUp, isStopRequest } from "../../devcluster/node-process.ts";
import { GatewayProcess, gatewayNames, isGatewayProblems } from "../../gateway/gateway-process.ts";
import type { NodeConfig } from "../../node/config.ts";
import { formatFlags } from "../../node/config.ts";
import { isBlockedLinks } from "../../node/link-filter.ts";
import type { Logger } from "../../node/logger.ts";
import { createLogger } from "../../node/logger.ts";
import { processHost } from "../../node/process-host.ts";
import { startNode } from "../../node/start-node.ts";
import { warnIfOnlyOnLoopback } from "../../node/surroundings.ts";
import { isPipedInput } from "../../platform/input-file.ts";
import { hostToReach } from "../../platform/local-hosts.ts";
import { isInContainer } from "../../platform/resources.ts";
import { hasAddressVariable } from "../args/target.ts";
import { withClusterFlags } from "../output/format-error.ts";
import { formatSnapshot } from "../output/node-snapshot.ts";
import type { Colors } from "../output/output.ts";
import { defaultColumns } from "../output/sexpr-printer.ts";
import { duplicateSignalMs, recordInterrupt } from "../signals.ts";
import type { CommandChanges } from "./client/command-changes.ts";

/**
 * Runs a node and resolves once the node has stopped. The node stops on SIGTERM or SIGINT, or when
 * a parent with an IPC channel, such as `cluster up`, exits.
 */
export async function runNode(
  config: NodeConfig,
  colors: Colors,
  changes: CommandChanges,
): Promise<ExitCode> {
  const isSupervised = isStartedByClusterUp();
  const log = withCompleteCommands(createLogger(config.logLevel), { ...config, isSupervised });
  let gateways: readonly GatewayProcess[] = [];
  /** Problems with the shared gateways that `cluster up` runs, as reported by the supervisor. */
  let sharedProblems: readonly string[] = [];
  let stoppingSince: number | null = null;
  // We stop the gateways before the node, so that calls in progress can finish while the node is
  // still voting and leading. If a second signal arrives, we kill the gateways instead of waiting.
  const stop = (transfersLeadership: boolean): void => {
    if (stoppingSince === null) {
      stoppingSince = performance.now();
      const stopped = Promise.all(gateways.map((gateway) => gateway.stop()));
      // A failure can be ignored here because awaiting `node.stopped` below reports it.
      stopped.then(() => node.stop({ transfersLeadership })).catch(() => undefined);
    } else if (performance.now() - stoppingSince > duplicateSignalMs)
      for (const gateway of gateways) gateway.kill();
  };
  const gatewayProblems = (): readonly string[] => [
    ...sharedProblems,
    ...gateways.flatMap(({ problem }) => problem ?? []),
  ];
  process.on("SIGTERM", () => stop(true));
  process.on("SIGINT", () => {
    if (!isSupervised) recordInterrupt();
    stop(true);
  });
  const screen = { columns: process.stderr.columns || defaultColumns, colors };
  process.on("SIGUSR1", () => log.print(formatSnapshot(node.describe(), screen)));
  if (process.send !== undefined) {
    process.on("message", (message) => {
      if (isStopRequest(message)) stop(true);
      if (isBlockedLinks(message)) node.blockLinks(message);
      if (isGatewayProblems(message)) sharedProblems = message.problems;
    });
    process.on("disconnect", () => stop(false));
  }
  // We install the signal handlers before starting the node. Otherwise, a signal could kill the
  // process while the node is reading its journal.
  const host = processHost(() => changes.recordStep("the journal was converted"));
  const node = startNode({ ...config, gatewayProblems, isSupervised }, log, host);
  const address = await Promise.race([node.listening, node.stopped]);
  // The nodes of `cluster up` are meant to be on loopback.
  if (address && !isSupervised && isInContainer()) warnIfOnlyOnLoopback(config, log);
  if (address && stoppingSince === null) gateways = startGateways(config, log);
  try {
    await node.stopped;
    return exitCodes.ok;
  } finally {
    for (const gateway of gateways) void gateway.stop();
  }
}

/** Returns a logger whose suggested commands reach this node if they are pasted on its host. */
export function withCompleteCommands(log: Logger, config: NodeConfig): Logger {
  const { listen, dataFolder: data, secretFile, isSupervised } = config;
  const nodes = formatAddress({ ...listen, host: hostToReach(listen.host) });
  const secret = secretFile && (isPipedInput(secretFile) ? "FILE" : resolve(secretFile));
  const flags = isSupervised
    ? { data, dataSource: hasAddressVariable(process.env) ? "--data" : null }
    : { data, nodes, "secret-file": secret ?? undefined };
  return {
    print: log.print,
    info: (message) => log.info(withClusterFlags(message, flags)),
    warn: (message) => log.warn(withClusterFlags(message, flags)),
  };
}

/**
 * Starts the HTTP and etcd gateways. Each gateway runs in a separate process, so that a busy or
 * crashing gateway does not affect the node.
 */
function startGateways(config: NodeConfig, log: Logger): readonly GatewayProcess[] {
  const { http, etcd, id, listen, dataFolder: data, secretFile } = config;
  const host = hostToReach(listen.host);
  const nodes = `${id}=${formatAddress({ ...listen, host })}`;
  const insecure = secretFile === null || null;
  const servers = [
    { server: http, command: "gateway", extra: { local: true, insecure } },
    { server: etcd, command: "etcd", extra: { local: true } },
  ] as const;
  return servers.flatMap(({ server, command, extra }) => {
    if (server === null) return [];
    const what = gatewayNames[command];
    return new GatewayProcess({
      command,
      flags: formatFlags({ ...server.flags, ...extra, nodes, data, "secret-file": secretFile }),
      logPath: null,
      onListening: (port) =>
        log.info(`n${id} serves ${what} on ${formatAddress({ ...server.listen, port })}`),
      onFailed: (reason, restartMs) =>
        log.warn(
          `n${id} is not serving ${what}: ${reason}; retrying in ${formatDuration(restartMs)}`,
        ),
    });
  });
}
