/**
 * Validates the options of `open` and converts them to a node configuration. This runs before any
 * files are created.
 */

import { type Address, isLoopback, isWildcard, parseAddress } from "../base/address.ts";
import { describeValue } from "../base/describe-value.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import type { LibraryErrorCode } from "../base/error-codes.ts";
import { isNodeId, type NodeId, nodeId } from "../base/ids.ts";
import { defaultDatagramBytes } from "../base/network.ts";
import {
  checkNodeConfig,
  derivedClusterId,
  type NodeConfig,
  nodeDefaults,
  nodeLimits,
  parseClusterId,
  parsePeers,
} from "../node/config.ts";
import { findRescues } from "../node/rescue-folders.ts";
import { listFolder } from "../platform/disk.ts";
import { loopbackHost } from "../platform/local-hosts.ts";
import { memoryLimitBytes, visibleMemoryLimitBytes } from "../platform/resources.ts";
import { createSecretAdvice, findSecretFile, readPeerSecrets } from "../platform/secret-file.ts";
import { locatedNodes } from "../storage/file-names.ts";
import { nodesInFolder } from "../upgrade/detect-format.ts";
import type { Settings, Uncopyable } from "./options.ts";

const mib = 2 ** 20;

const memoryLimits = {
  /**
   * The fraction of memory that the node gets by default. The other three quarters are left for the
   * application.
   */
  share: 1 / 4,
  bytesMin: 128 * mib,
} as const;

export const defaultMemoryBytes = (limitBytes: number): number =>
  Math.max(memoryLimits.bytesMin, Math.floor((limitBytes * memoryLimits.share) / mib) * mib);

/**
 * Returns the node's memory settings if `memoryBytes` is not given. Below a hidden parent cgroup,
 * earlier releases had larger defaults, which remain as fallbacks for the stores that need them:
 * a quarter of the visible memory, and that amount capped by the parent's limit.
 */
export function defaultMemory(
  visibleBytes = visibleMemoryLimitBytes(),
  limitBytes = memoryLimitBytes(),
): Pick<NodeConfig, "memoryBytesMax" | "memoryFallbackBytes"> {
  const memoryBytesMax = defaultMemoryBytes(limitBytes);
  const uncapped = defaultMemoryBytes(visibleBytes);
  const capped = Math.min(uncapped, Math.floor(limitBytes / mib) * mib);
  const earlier = [...new Set([capped, uncapped])];
  return { memoryBytesMax, memoryFallbackBytes: earlier.filter((bytes) => bytes > memoryBytesMax) };
}

type Rule = readonly [expected: string, isValid: (value: unknown) => boolean];

const text = (expected: string, isValid: (value: string) => boolean): Rule => [
  expected,
  (value) => typeof value === "string" && isValid(value),
];
const integer = (min: number, max: number): Rule => [
  `an integer from ${min} to ${max}`,
  (value) => typeof value === "number" && Number.isInteger(value) && value >= min && value <= max,
];
const address = text('"host:port"', (value) => parseAddress(value) !== null);
const flag: Rule = ["true or false", (value) => typeof value === "boolean"];
const id: Rule = [
  "an integer from 1 to 65535",
  (value) => typeof value === "number" && isNodeId(value),
];
const duration = integer(nodeLimits.heartbeatMsMin, nodeLimits.electionMsMax);

const rules: Readonly<Record<Exclude<keyof Settings, "data" | "secretFile">, Rule>> = {
  id,
  replaces: id,
  listen: address,
  advertise: address,
  learner: flag,
  insecure: flag,
  repair: flag,
  bootstrap: flag,
  heartbeatMs: duration,
  electionMs: duration,
  peers: text(
    `"1=host:port,2=host:port,…" with distinct ids, for at most ${nodeLimits.nodesMax} nodes`,
    (value) => parsePeers(value) !== null,
  ),
  join: ['"host:port", or several of them', (value) => parseAddresses(value) !== null],
  clusterId: text("12 hex digits", (value) => parseClusterId(value) !== null),
  memoryBytes: integer(memoryLimits.bytesMin, nodeLimits.memoryBytesMax),
};

function parseAddresses(list: unknown): readonly Address[] | null {
  const items = [list].flat();
  if (!items.every((item) => typeof item === "string")) return null;
  const addresses = items.join(",").split(",");
  const parsed = addresses.map((item) => parseAddress(item.trim()));
  return parsed.every((item) => item !== null) ? parsed : null;
}

const describeSetting = (value: unknown): string =>
  (value as Partial<Uncopyable> | null)?.description ?? describeValue(value);

type Refuse = (rule: string, code?: LibraryErrorCode, ...suggestions: readonly string[]) => never;

/**
 * Validates the options and returns the node's configuration. Reads the secret file and lists the
 * data folder, but changes nothing. Throws an OperatorError if the options are invalid.
 */
export function toNodeConfig(options: Settings, call: string): NodeConfig {
  const refuse: Refuse = (reason, code = "invalid-argument", ...suggestions) => {
    throw new OperatorError({
      code,
      message: call,
      reason,
      suggestions,
      exitCode: exitCodes.usage,
    });
  };
  for (const [name, [expected, isValid]] of Object.entries(rules)) {
    const value = options[name as keyof Settings];
    if (value !== undefined && !isValid(value))
      refuse(`\`${name}\` must be ${expected}, not ${describeSetting(value)}`);
  }
  checkCombination(options, refuse);
  const config = configOf(options, refuse);
  checkSecret(options, config, refuse);
  checkNodeConfig(config);
  checkReachable(config, refuse);
  return config;
}

function checkCombination(options: Settings, refuse: Refuse): void {
  const has = (name: keyof Settings): boolean => (options[name] ?? false) !== false;
  const exclusive = [
    ["peers", "join"],
    ["learner", "replaces"],
    ["insecure", "secretFile"],
  ] as const;
  for (const [one, other] of exclusive)
    if (has(one) && has(other)) refuse(`\`${one}\` and \`${other}\` are mutually exclusive`);
  const needed = [
    ["peers", "id"],
    ["join", "id"],
    ["learner", "join"],
    ["replaces", "join"],
  ] as const;
  for (const [one, other] of needed)
    if (has(one) && !has(other)) refuse(`\`${one}\` needs \`${other}\``);
  if (has("join") && !has("listen") && !has("advertise"))
    refuse("`join` needs this node's address: pass `listen` or `advertise`");
  if (has("replaces") && options.replaces === options.id)
    refuse("`replaces` must differ from `id`: a new node needs a new id");
}

const noPort: Address = { host: "127.0.0.1", port: 0 };

function configOf(options: Settings, refuse: Refuse): NodeConfig {
  const dataFolder = options.data;
  const id = options.id === undefined ? idInFolder(dataFolder, refuse) : nodeId(options.id);
  const given = options.peers === undefined ? null : parsePeers(options.peers);
  const own = parseAddress(options.advertise ?? "") ?? given?.get(id);
  const listen = parseAddress(options.listen ?? "") ?? (own === undefined ? noPort : bindTo(own));
  const advertise = own ?? listen;
  const peers = given ?? new Map([[id, advertise]]);
  const addresses = options.join === undefined ? null : parseAddresses(options.join);
  const as = options.learner === true ? "learner" : "voter";
  const replaces = options.replaces === undefined ? null : nodeId(options.replaces);
  const { memoryBytes } = options;
  return {
    ...nodeDefaults,
    id,
    advertise,
    peers,
    dataFolder,
    listen: listen.host === "localhost" ? { ...listen, host: loopbackHost() } : listen,
    join: addresses === null ? null : { addresses, as, replaces },
    clusterId:
      parseClusterId(options.clusterId ?? "") ?? (given === null ? 0 : derivedClusterId(given)),
    secretFile: options.secretFile ?? findSecretFile(dataFolder),
    bootstrap: options.bootstrap ?? nodeDefaults.bootstrap,
    repair: options.repair ?? false,
    heartbeatMs: options.heartbeatMs ?? nodeDefaults.heartbeatMs,
    electionMsMin: options.electionMs ?? nodeDefaults.electionMsMin,
    ...(memoryBytes === undefined ? defaultMemory() : { memoryBytesMax: memoryBytes }),
    isEmbedded: true,
    datagramBytesMax: defaultDatagramBytes([listen, ...peers.values(), ...(addresses ?? [])]),
    isMtuFixed: false,
    advertiseClient: null,
    http: null,
    etcd: null,
  };
}

/**
 * Returns the default node ID, which is the ID of the node whose files are in the folder. Returns 1
 * if the folder has no node files. If the default were always 1, a folder that belongs to node 2
 * would look empty. If the folder has no log, a node that has lost its log there counts too.
 */
function idInFolder(folder: string, refuse: Refuse): NodeId {
  const names = listFolder(folder);
  const [first, ...others] = nodesInFolder(names);
  if (first === undefined) {
    const rescued = findRescues(folder).find(({ isDeclined }) => !isDeclined)?.node;
    return rescued ?? locatedNodes(names)[0] ?? nodeId(1);
  }
  if (others.length > 0)
    refuse(`\`id\` is required, because ${folder} contains nodes ${[first, ...others].join(", ")}`);
  return first;
}

/**
 * Returns the address to bind to, given the node's own address. If that address has a host name
 * other than `localhost`, the node binds to all interfaces. The name may not resolve yet, may
 * resolve differently on this machine, or may resolve to either IPv4 or IPv6.
 */
const bindTo = (own: Address): Address =>
  isLoopback(own.host) || /^[\d.]+$|:/.test(own.host) ? own : { ...own, host: "::" };

/**
 * Rejects a wildcard such as `0.0.0.0` as the advertised address. When a second node joins, the
 * advertised address is written to the Raft log. Other nodes must be able to reach this node at
 * that address.
 */
function checkReachable({ advertise }: NodeConfig, refuse: Refuse): void {
  if (!isWildcard(advertise.host)) return;
  const rule = `other nodes cannot reach this one at ${advertise.host}: pass its address as \`advertise\``;
  refuse(rule, "local-address");
}

/**
 * Validates the secret. A node that opens a port must have a secret unless `insecure` is set. This
 * rule prevents the node from running unprotected by accident, for example after the secret file
 * was lost.
 */
function checkSecret(
  { insecure = false }: Settings,
  { secretFile, listen }: NodeConfig,
  refuse: Refuse,
): void {
  if (secretFile !== null && insecure) refuse(`\`insecure\` cannot be used with ${secretFile}`);
  if (secretFile !== null) readPeerSecrets(secretFile);
  else if (listen.port !== 0 && !insecure) {
    const rule =
      "a node that listens on a port needs `secretFile`, or `insecure: true` on loopback";
    refuse(rule, "secret-required", createSecretAdvice);
  }
}
