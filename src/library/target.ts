/** Finds the cluster that `connect` talks to. */
import { type Address, formatAddress, parseAddress } from "../base/address.ts";
import { errorMessage } from "../base/error.ts";
import { defaultDatagramBytes } from "../base/network.ts";
import { type ClientTarget, realMachine } from "../platform/client.ts";
import { resolveAddress } from "../platform/resolve-host.ts";
import { parseSecrets } from "../platform/secret-text.ts";
import type { SocketEvents } from "../platform/udp-socket.ts";
import { clientUrl, readGreeting, WebSocketNetwork } from "../platform/websocket-network.ts";
import { keysOf, type RoleKeys, wellKnownKeys } from "../protocol/encryption.ts";
import { checkFields } from "./arguments.ts";
import {
  type ClusterFile,
  hasUdp,
  noConnectionHint,
  noSecretHint,
  readClusterFile,
  readKeys,
  readNodesVariable,
} from "./environment.ts";
import { BoatError } from "./errors.ts";

/** Options of `connect`. */
export type ConnectOptions = {
  /**
   * Addresses of some nodes: `10.0.0.1:7101,10.0.0.2:7101`. The client learns the others. Or the HTTP servers of some nodes, if
   * there is no way for UDP: `wss://boat.example`. Default: the environment variable
   * RUSTY_BOAT_URL, or else the cluster that `rusty-boat cluster up` has started in this directory, or else 127.0.0.1:7101.
   */
  readonly nodes?: string | readonly string[];
  /** File with the secret of the clients. Default: RUSTY_BOAT_SECRET_FILE, or the one that `cluster up` has written. */
  readonly secretFile?: string;
  /** The content of such a file, for browsers and other programs without files. It takes precedence over `secretFile`. */
  readonly secret?: string;
  /** Timeout of calls without the option `timeoutMs`. Default: 5000. */
  readonly timeoutMs?: number;
};

const defaultAddressHint = `. This is the default address, because RUSTY_BOAT_URL is not set and there is no data/cluster.json.
Start a cluster with: npx rusty-boat cluster up 3`;

/** @internal `hint` is for the error if no node answers. */
export async function findTarget(
  options: ConnectOptions,
): Promise<{ readonly target: ClientTarget; readonly hint: string }> {
  checkFields(options, ["nodes", "secretFile", "secret", "timeoutMs"]);
  const given = options.nodes ?? readNodesVariable();
  const file = given === undefined ? readClusterFile() : null;
  const texts =
    given === undefined
      ? (file?.nodes.map(({ address }) => address) ?? ["127.0.0.1:7101"])
      : typeof given === "string"
        ? given.replace(/^udp:\/\//, "").split(",")
        : given;
  if (texts.some(isWebSocketUrl)) return findThroughGateways(texts, findKeys(options, null));
  if (!hasUdp) {
    throw new BoatError(
      'a browser cannot use UDP: pass the HTTP server of a node, as in connect("wss://boat.example")',
      { code: "invalid-address", applied: "no" },
    );
  }
  const addresses = texts.map(toAddress);
  const resolved = await Promise.all(addresses.map(resolveAddress));
  const found = resolved.filter((address) => address !== null);
  if (found.length === 0) {
    throw new BoatError(`cannot resolve ${addresses.map(formatAddress).join(", ")}`, {
      code: "unknown-host",
      applied: "no",
    });
  }
  const keys = findKeys(options, file);
  const target = {
    nodes: found.map((address) => ({ id: null, address })),
    namedNodes: addresses,
    cluster: file === null ? 0 : Number.parseInt(file.cluster, 16),
    keys: keys ?? wellKnownKeys,
    datagramBytesMax: defaultDatagramBytes(found),
  };
  if (given === undefined && file === null) return { target, hint: defaultAddressHint };
  return { target, hint: keys === null ? noSecretHint : "" };
}

/** Returns null if the program has no key. */
function findKeys(
  { secret, secretFile }: ConnectOptions,
  file: ClusterFile | null,
): RoleKeys | null {
  if (secret === undefined) return readKeys(secretFile, file);
  const secrets = parseSecrets(secret);
  if (secrets !== null) return keysOf(...secrets);
  throw new BoatError(
    "the option secret is not a key: pass the text that `rusty-boat cluster client-secret` prints",
    { code: "bad-secret", applied: "no" },
  );
}

const isWebSocketUrl = (text: string): boolean => /^wss?:\/\//.test(text);

/** The gateways name the nodes, and carry the datagrams between them and this client. */
async function findThroughGateways(
  gateways: readonly string[],
  keys: RoleKeys | null,
): Promise<{ readonly target: ClientTarget; readonly hint: string }> {
  if (typeof WebSocket === "undefined") {
    throw new BoatError("this runtime has no WebSocket: use Node.js 22 or later, Bun or Deno", {
      code: "no-websocket",
      applied: "no",
    });
  }
  const urls = gateways.map(clientUrl);
  const greeting = await readGreeting(urls).catch((cause: unknown) => {
    const errors: readonly unknown[] = cause instanceof AggregateError ? cause.errors : [cause];
    const reasons = new Set(errors.map(errorMessage));
    throw new BoatError(
      `cannot connect to ${gateways.join(", ")}: ${[...reasons].join("; ")}${noConnectionHint}`,
      { code: "unreachable", applied: "no", cause },
    );
  });
  const target = {
    nodes: greeting.nodes.map((text) => ({ id: null, address: toAddress(text) })),
    cluster: 0,
    datagramBytesMax: greeting.datagramBytesMax,
    keys: keys ?? wellKnownKeys,
    machine: {
      ...realMachine,
      openSocket: async (_: Address, events: SocketEvents) => new WebSocketNetwork(urls, events),
    },
  };
  return { target, hint: keys === null ? noSecretHint : "" };
}

function toAddress(text: string): Address {
  const address = parseAddress(text.trim());
  if (address !== null) return address;
  throw new BoatError(`"${text}" is not an address: use host:port`, {
    code: "invalid-address",
    applied: "no",
  });
}
