/**
 * The page's way to the store. With a key of the cluster, the page is a client like any other: it has its own channels through the
 * WebSocket, and the nodes check its rights. The link of `cluster up` has no such key, and some proxies pass on no WebSocket. Then
 * the gateway executes the operations.
 */
import { Calls, type Requests } from "../../library/calls.ts";
import { BoatError } from "../../library/errors.ts";
import { findTarget } from "../../library/target.ts";
import { Client } from "../../platform/client.ts";
import type { Committed } from "../../platform/connection.ts";
import { canChangeStore, type Operation } from "../../store/command.ts";
import { operationSchema, replySchema } from "../../store/encoding.ts";

const timeoutMs = 10_000;

/** Below the path of the page, which a reverse proxy may serve with or without a final slash. */
export const urlOf = (route: string): string =>
  `${location.origin}${location.pathname.replace(/\/$/, "")}/${route}`;

export const headersFor = (key: string) => ({ authorization: `Bearer ${key}` });

export async function errorOf(response: Response): Promise<string> {
  const { error } = (await response.json().catch(() => ({}))) as { readonly error?: string };
  return error ?? `the server responds with status ${response.status}`;
}

export async function connectToStore(key: string): Promise<Requests> {
  try {
    const nodes = urlOf("client").replace(/^http/, "ws");
    const { target } = await findTarget({ nodes, secret: key });
    return new Calls(await Client.open(target), target, timeoutMs, "");
  } catch (error) {
    if (!(error instanceof BoatError)) throw error;
    return throughGateway(key);
  }
}

function throughGateway(key: string): Requests {
  const read: Requests["read"] = async (operation: Operation, options) => {
    const timeout = AbortSignal.timeout(options.timeoutMs ?? timeoutMs);
    const failure = (message: string, isRefused: boolean): BoatError =>
      new BoatError(message, {
        code: "unreachable",
        applied: isRefused || !canChangeStore(operation) ? "no" : "unknown",
      });
    const response = await fetch(
      urlOf(options.linearizable === false ? "request?stale" : "request"),
      {
        method: "POST",
        headers: headersFor(key),
        body: operationSchema.encode(operation).slice(),
        signal: AbortSignal.any([timeout, options.signal ?? timeout]),
      },
    ).catch(() => {
      throw failure("the server does not respond", false);
    });
    if (!response.ok) {
      const error = await errorOf(response);
      const reason = error.replace(/^nothing was changed: /, "");
      throw failure(reason, response.status < 500 || reason !== error);
    }
    const reply = replySchema.decode(new Uint8Array(await response.arrayBuffer()));
    if (reply === null) throw failure("the response is not a reply of the store", false);
    return { kind: "committed", reply } as Committed;
  };
  return { read, send: read };
}
