/**
 * The two ways in which the web UI reaches the store: as a regular client, with its own encrypted
 * channels over a WebSocket, or through HTTP requests to the gateway.
 */

import type { LibraryErrorCode } from "../../base/error-codes.ts";
import { Client, type ClientTarget } from "../../connection/client.ts";
import type { Committed } from "../../connection/connection.ts";
import { readsSchema, repliesSchema } from "../../gateway/read-batch.ts";
import { Calls, type ReadOptions, type Requests } from "../../library/calls.ts";
import { BoatError } from "../../library/errors.ts";
import { findTarget } from "../../library/target.ts";
import type { Operation, Reply } from "../../operations/command.ts";
import { canChangeStore, isReadOperation } from "../../operations/declarations.ts";
import { operationSchema, replySchema } from "../../operations/encoding.ts";
import { BatchedReads } from "./batched-reads.ts";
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

/** Sends a request to the store's route, and returns the body of a successful response. */
async function post(
  query: string,
  { isWrite, ...init }: KeyRequestInit & { readonly isWrite: boolean },
): Promise<Uint8Array> {
  const onLost = (): never => {
    throw requestFailure("the server is not responding", { mayBeApplied: isWrite });
  };
  const response = await fetchWithKey(`request?times${query}`, { ...init, method: "POST" }).catch(
    onLost,
  );
  if (response.ok) return new Uint8Array(await response.arrayBuffer().catch(onLost));
  const { error, code, applied } = await errorBodyOf(response);
  const mayBeApplied = isWrite && response.status >= 500 && applied !== "no";
  throw requestFailure(error.replace(/^nothing was changed: /, ""), { mayBeApplied, code });
}

const errorCodes: Readonly<Record<string, LibraryErrorCode>> = {
  denied: "not-permitted",
  "not-permitted": "not-permitted",
  "level-too-low": "level-too-low",
};

const requestFailure = (
  message: string,
  {
    mayBeApplied,
    code = "",
  }: { readonly mayBeApplied: boolean; readonly code?: string | undefined },
): BoatError =>
  new BoatError(message, {
    code: errorCodes[code] ?? "unreachable",
    applied: mayBeApplied ? "unknown" : "no",
  });

const invalidReply = "the response is not a valid reply from the store";

export function throughGateway(key: string): Requests {
  const batchedReads = (query: string): BatchedReads =>
    new BatchedReads(async (reads, signal) => {
      const body = readsSchema.encode(reads).slice();
      const replies = repliesSchema.decode(
        await post(query, { key, body, signal, isWrite: false }),
      );
      if (!replies?.length) throw requestFailure(invalidReply, { mayBeApplied: false });
      return replies;
    });
  const current = batchedReads("&batch");
  const stale = batchedReads("&batch&stale");
  const read = (operation: Operation, options: ReadOptions): Promise<Reply> =>
    (options.linearizable === false ? stale : current).read(
      operation,
      withTimeout(options.signal, options.timeoutMs ?? timeoutMs),
    );
  const write = async (operation: Operation, options: ReadOptions): Promise<Reply> => {
    // The gateway has to enforce the timeout of a write. If only this request were aborted, the
    // gateway would keep retrying the write.
    const query = options.timeoutMs === undefined ? "" : `&timeout=${Math.ceil(options.timeoutMs)}`;
    const body = operationSchema.encode(operation).slice();
    const signal = withTimeout(options.signal, timeoutMs);
    const isWrite = canChangeStore(operation);
    const reply = replySchema.decode(await post(query, { key, body, signal, isWrite }));
    if (reply === null) throw requestFailure(invalidReply, { mayBeApplied: isWrite });
    return reply;
  };
  const send = async (operation: Operation, options: ReadOptions): Promise<Committed> => {
    const reply = await (isReadOperation(operation) ? read : write)(operation, options);
    return { kind: "committed", reply } as Committed;
  };
  return { read: send, send };
}

const withTimeout = (signal: AbortSignal | undefined, ms: number): AbortSignal =>
  AbortSignal.any([AbortSignal.timeout(ms), ...(signal === undefined ? [] : [signal])]);
