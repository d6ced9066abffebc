/**
 * Signs in to the web UI by determining the permissions of the user's access key and connecting to
 * the cluster with that key.
 *
 * The gateway's HTTP routes accept only role keys and the token in the link that `cluster up`
 * prints. With a named key, the UI therefore sends all requests to the nodes over the WebSocket.
 * Everything that the UI displays has then passed a node's permission check.
 */
import { errorMessage } from "../../base/error.ts";
import { otherSecretText } from "../../client/request.ts";
import type { ClientTarget } from "../../connection/client.ts";
import { readSelf, type Self } from "../../connection/named-keys.ts";
import type { PageSession } from "../../gateway/access.ts";
import type { Requests } from "../../library/calls.ts";
import { BoatError, hasCode } from "../../library/errors.ts";
import { listAllKeys } from "../../operations/command.ts";
import { covers, prefixGrants, rightsOf } from "../../operations/rights.ts";
import { parseSecret } from "../../platform/secret-text.ts";
import { connectToNodes, errorOf, fetchWithKey, throughGateway } from "./store-connection.ts";

export type Session = Omit<PageSession, "role"> & {
  readonly key: string;
  readonly self: Omit<Self, "kind">;
  /** Whether the key's prefixes also cover the caches and channels with such names. */
  readonly hasCaches: boolean;
  readonly requests: Requests;
  /**
   * The nodes that the UI polls directly for their activity. Null unless the user signed in with a
   * named key.
   */
  readonly nodes: ClientTarget | null;
  readonly close: () => void;
};

/** The sign-in failed for a reason that says nothing about the key. */
export class Unavailable extends Error {}

const notAccepted =
  "the cluster does not accept this key: it is incomplete, is no longer valid, or belongs to another cluster";
const selfMs = 5000;

/**
 * Signs in with `key`. Throws an error that explains the reason if the cluster does not accept the
 * key.
 */
export async function openSession(key: string): Promise<Session> {
  if (!/^[!-~]+$/.test(key)) throw new Error("this is not a key: paste one line of a key file");
  return parseSecret(key)?.kind === "named" ? openNamed(key) : openRole(key);
}

export const askSelf = (requests: Requests): Promise<Self> =>
  readSelf(async (operation) => (await requests.read(operation, { timeoutMs: selfMs })).reply);

/** Asks a node, because the answer depends on the cluster's feature level. */
async function coversCaches(requests: Requests, { grants }: Self): Promise<boolean> {
  const withoutCaches = rightsOf(grants).read;
  const added = rightsOf(grants, { hasCaches: true }).read.find(
    (one) => !covers(withoutCaches, one),
  );
  if (added === undefined) return true;
  const probe = { ...listAllKeys, from: added.from, to: added.to, limit: 1 };
  return await requests.read(probe, { timeoutMs: selfMs }).then(
    () => true,
    (error: unknown) => (hasCode(error, "not-permitted") ? false : Promise.reject(error)),
  );
}

async function openNamed(key: string): Promise<Session> {
  const { calls, target } = await connectToNodes(key).catch(() => {
    throw new Error(
      "a named key needs a WebSocket connection to this server, which could not be opened; if you use a reverse proxy, configure it to forward WebSockets, and give the store a secret",
    );
  });
  try {
    const self = await askSelf(calls);
    const hasCaches = await coversCaches(calls, self);
    return {
      key,
      self,
      hasCaches,
      requests: calls,
      nodes: target,
      controlsProcesses: false,
      linkKey: null,
      close: () => calls.close(),
    };
  } catch (error) {
    calls.close();
    if (errorMessage(error).includes(otherSecretText)) throw new Error(notAccepted);
    throw hasCode(error, "not-permitted") ? error : new Unavailable(errorMessage(error));
  }
}

async function openRole(key: string): Promise<Session> {
  const response = await fetchWithKey("session", { key }).catch(() => {
    throw new Unavailable("the server is not responding");
  });
  if (response.status === 401) throw new Error(notAccepted);
  if (response.status >= 500) throw new Unavailable(await errorOf(response));
  if (!response.ok) throw new Error(await errorOf(response));
  const { role: given, ...session } = (await response.json()) as PageSession;
  const role = given ?? "reader";
  const grants = prefixGrants(
    role === "reader" ? { read: [""], write: [] } : { read: [], write: [""] },
  );
  // If the WebSocket connection to the nodes fails, fall back to HTTP requests through the gateway.
  // This happens if the user signed in with the token from a `cluster up` link, which the nodes do
  // not accept. It also happens behind a proxy that does not forward WebSockets.
  const calls = await connectToNodes(key).then(
    (connection) => connection.calls,
    (error) => (error instanceof BoatError ? null : Promise.reject(error)),
  );
  return {
    ...session,
    key,
    self: { role, name: null, grants, expiresAt: null },
    hasCaches: true,
    requests: calls ?? throughGateway(key),
    nodes: null,
    close: () => calls?.close(),
  };
}
