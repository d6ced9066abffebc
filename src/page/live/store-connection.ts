/**
 * The two ways in which the web UI reaches the store: as a regular client, with its own encrypted
 * channels over a WebSocket, or through HTTP requests to the gateway.
 */

import { Client, type ClientTarget } from "../../connection/client.ts";
import type { Committed } from "../../connection/connection.ts";
import { Calls, type ReadOptions, type Requests } from "../../library/calls.ts";
import { BoatError } from "../../library/errors.ts";
import { findTarget } from "../../library/target.ts";
import type { Operation } from "../../operations/command.ts";
import { canChangeStore } from "../../operations/declarations.ts";
import { operationSchema, replySchema } from "../../operations/encoding.ts";
import { type KeyRequestInit, KeyRequests } from "./key-requests.ts";

const timeoutMs = 10_000;

/**
 * Returns the URL of a server route, relative to the web UI's own path. A reverse proxy may serve
 * that path with or without a trailing slash.
 */
const urlOf = (route: string): string =>
  `${location.origin}${location.pathname.replace(/\/$/, "")}/${route}`;

const keyRequests = new KeyRequests();

/** Sends a request with the user's key. */
export const fetchWithKey = (route: string, init: KeyRequestInit): Promise<Response> =>
  keyRequests.send(urlOf(route), init);

/**
 * Body of an HTTP error response. `code` and `applied` describe a failed store request (see
 * client/failure.ts).
 */
type ErrorBody = { readonly error: string; readonly code?: string; readonly applied?: string };

const errorBodyOf = async (response: Response): Promise<ErrorBody> => ({
  error: `the server responded with status ${response.status}`,
  ...((await response.json().catch(() => ({}))) as Partial<ErrorBody>),
});

export const errorOf = async (response: Response): Promise<string> =>
  (await errorBodyOf(response)).error;

/**
 * Connects to the nodes over a WebSocket. Throws a BoatError if `key` is not a cluster key or the
 * WebSocket cannot be opened.
 */
export async function connectToNodes(
  key: string,
): Promise<{ readonly calls: Calls; readonly target: ClientTarget }> {
  const { target } = await findTarget({
    nodes: urlOf("client").replace(/^http/, "ws"),
    secret: key,
  });
  return { calls: new Calls(await Client.open(target), target, timeoutMs), target };
}

export function throughGateway(key: string): Requests {
  const read = async (operation: Operation, options: ReadOptions): Promise<Committed> => {
    // The gateway has to enforce the timeout of a write. If only this request were aborted, the
    // gateway would keep retrying the write.
    const writeMs = canChangeStore(operation) ? options.timeoutMs : undefined;
    const timeout = AbortSignal.timeout(
      writeMs === undefined ? (options.timeoutMs ?? timeoutMs) : timeoutMs,
    );
    const stale = options.linearizable === false ? "&stale" : "";
    const limit = writeMs === undefined ? "" : `&timeout=${Math.ceil(writeMs)}`;
    const failure = (message: string, isRefused: boolean, code?: string): BoatError =>
      new BoatError(message, {
        code:
          code === "denied"
            ? "not-permitted"
            : code === "level-too-low" || code === "not-permitted"
              ? code
              : "unreachable",
        applied: isRefused || !canChangeStore(operation) ? "no" : "unknown",
      });
    const response = await fetchWithKey(`request?times${stale}${limit}`, {
      method: "POST",
      key,
      body: operationSchema.encode(operation).slice(),
      signal: AbortSignal.any([timeout, options.signal ?? timeout]),
    }).catch(() => {
      throw failure("the server is not responding", false);
    });
    if (!response.ok) {
      const { error, code, applied } = await errorBodyOf(response);
      const reason = error.replace(/^nothing was changed: /, "");
      throw failure(reason, response.status < 500 || applied === "no", code);
    }
    const reply = replySchema.decode(new Uint8Array(await response.arrayBuffer()));
    if (reply === null) throw failure("the response is not a valid reply from the store", false);
    return { kind: "committed", reply } as Committed;
  };
  return { read, send: read };
}
