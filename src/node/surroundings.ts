/** Logs what a node assumes about its container, and finds settings that do not suit its surroundings. */
import { existsSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { formatAddress, isLoopback } from "../base/address.ts";
import { formatBytes } from "../base/byte-size.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { formatClusterId } from "../base/ids.ts";
import { listFolder } from "../platform/disk.ts";
import { isSealed } from "../platform/locks/journal-lock.ts";
import { nodesInFolder } from "../upgrade/detect-format.ts";
import { derivedClusterId, type NodeConfig } from "./config.ts";
import type { Logger } from "./logger.ts";

const memorySetting = ({ isEmbedded }: NodeConfig): string =>
  isEmbedded === true ? "`memoryBytes`" : "--memory-max";

/** `limitBytes` is the container's memory limit, or null if there is none. */
export function logMemory(config: NodeConfig, limitBytes: number | null, log: Logger): void {
  const assumes = `n${config.id} may use ${formatBytes(config.memoryBytesMax)} of memory`;
  if (limitBytes === null) log.info(`${assumes}; it has found no container limit`);
  else if (config.memoryBytesMax <= limitBytes)
    log.info(`${assumes}, of the container's ${formatBytes(limitBytes)}`);
  else
    log.warn(
      `${assumes}, which exceeds the container's limit of ${formatBytes(limitBytes)}, so it can be killed before its store is full; raise the limit, or lower ${memorySetting(config)} if it is above the minimum`,
    );
}

export const outgrownWarning = (config: NodeConfig, usedBytes: number): string =>
  `n${config.id} has a store of ${formatBytes(usedBytes)}, which is too large for its ${formatBytes(config.memoryBytesMax)} of memory. It keeps accepting writes, but can be killed if it runs out of memory; raise the container's limit, or delete keys`;

/** Warns if a node that runs in a container cannot be reached from outside it. */
export function warnIfOnlyOnLoopback(config: NodeConfig, log: Logger): void {
  const { id, listen, peers, clusterId, dataFolder } = config;
  if (!isLoopback(listen.host)) return;
  const wanted = formatAddress({ host: "::", port: listen.port });
  // The default cluster ID changes with the address, so the node would refuse its own folder. The
  // folder of an embedded node keeps its ID.
  const isDerived = clusterId === derivedClusterId(peers) && !isSealed(dataFolder, id);
  const keepId = isDerived ? ` --cluster-id ${formatClusterId(clusterId)}` : "";
  const secret = config.secretFile === null ? "a secret and " : "";
  log.warn(
    `n${id} runs in a container and listens only on loopback (${formatAddress(listen)}), so a published port or another container cannot reach it; to change that, give it ${secret}--listen '${wanted}'${keepId}`,
  );
}

/** Folders that build tools and package managers routinely wipe. */
const toolFolders = [".next", ".nuxt", ".output", ".svelte-kit", ".vercel", "node_modules"];
/**
 * Common names for build output folders. These names have other uses too, so a folder is treated as
 * build output only if it is next to a package.json.
 */
const outputFolders = ["dist", "build", "out"];

/**
 * If `folder` is inside a folder that holds build output or installed packages, returns that
 * enclosing folder. Otherwise returns null.
 */
export function findBuildOutput(folder: string): string | null {
  for (let path = resolve(folder); path !== dirname(path); path = dirname(path)) {
    const name = basename(path);
    if (toolFolders.includes(name)) return path;
    if (outputFolders.includes(name) && existsSync(join(dirname(path), "package.json")))
      return path;
  }
  return null;
}

/** Throws if a new store would be created in build output. A store that is there still opens. */
export function checkNewStoreFolder(folder: string, flag = "--data"): void {
  const output = findBuildOutput(folder);
  if (output === null || nodesInFolder(listFolder(folder)).length > 0) return;
  throw buildOutputError({ what: "a store", folder, output, setting: flag });
}

export const buildOutputError = ({
  what,
  folder,
  output,
  setting,
}: Readonly<Record<"what" | "folder" | "output" | "setting", string>>): OperatorError =>
  new OperatorError({
    code: "folder-in-build-output",
    message: `cannot create ${what} in ${folder}`,
    reason: `the folder is inside ${output}, which the next build or installation will delete`,
    suggestions: [`pass an absolute path outside ${output} as ${setting}`],
    exitCode: exitCodes.usage,
    effect: "nothing was changed",
  });
