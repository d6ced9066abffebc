/**
 * Control channel of the supervisor, for commands from other terminals. HTTP on the loopback interface, on a
 * port chosen by the system. Requests must carry the token from `cluster.json`. The token proves that the other side is
 * this program, started by the same user, so requests and replies are not validated.
 */

import { request as httpRequest } from "node:http";
import { formatAddress } from "../base/address.ts";
import {
  type ExitCode,
  errorCode,
  errorMessage,
  exitCodes,
  OperatorError,
  type OperatorErrorDetails,
} from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import type { NodeAction, Partition } from "../gateway/control-action.ts";
import { loopbackHost } from "../platform/local-hosts.ts";
import { isSameMac } from "../protocol/encryption.ts";
import type { SupervisorRecord } from "./cluster-file.ts";

export type ControlRequest =
  | { readonly kind: "state" | "heal" | "down" }
  /** "remove": stops a node that was removed from the cluster and deletes it from `cluster.json`. */
  | { readonly kind: NodeAction | "remove"; readonly node: NodeId }
  | { readonly kind: "partition"; readonly partition: Partition }
  /**
   * Starts a new node, which then joins the cluster. `replaces` is removed when the new node becomes a
   * voter.
   */
  | {
      readonly kind: "add";
      readonly as: "voter" | "learner";
      readonly replaces: NodeId | null;
    };

/** A node that exited although no command stopped it. */
export type FailedNode = {
  readonly node: NodeId;
  readonly exitCode: ExitCode;
  readonly reason: string;
};

/** The cluster has its first leader. `ms`: time since the start. `failed`: nodes that exited before. */
export type ClusterReady = {
  readonly nodes: number;
  readonly leader: number;
  readonly term: number;
  readonly ms: number;
  readonly failed: readonly FailedNode[];
  /** Address of the live page, with a key for it; null: the HTTP server does not run. */
  readonly page: string | null;
};

export type ClusterState = {
  readonly ready: ClusterReady | null;
  readonly states: Readonly<Record<string, string>>;
  readonly partition: string | null;
  readonly added: NodeId | null;
};

type ControlReply =
  | ({ readonly kind: "done" } & ClusterState)
  | { readonly kind: "failed"; readonly error: OperatorErrorDetails };

export type ControlServer = { readonly url: string; readonly close: () => Promise<void> };

export function serveControl(
  token: string,
  execute: (request: ControlRequest) => Promise<ClusterState>,
): ControlServer {
  const host = loopbackHost();
  const server = Bun.serve({
    hostname: host,
    port: 0,
    idleTimeout: 60,
    async fetch(request) {
      if (!isValidToken(request.headers.get("authorization"), token))
        return new Response("unauthorized\n", { status: 401 });
      const reply: ControlReply = await execute((await request.json()) as ControlRequest).then(
        (state) => ({ kind: "done", ...state }),
        (error) => ({ kind: "failed", error: toErrorDetails(error) }),
      );
      return Response.json(reply);
    },
  });
  return {
    url: `http://${formatAddress({ host, port: server.port ?? 0 })}`,
    close: () => server.stop(false),
  };
}

const isValidToken = (header: string | null, token: string): boolean =>
  isSameMac(Buffer.from(header ?? ""), Buffer.from(`Bearer ${token}`));

const toErrorDetails = (error: unknown): OperatorErrorDetails =>
  error instanceof OperatorError
    ? error.details
    : {
        code: "bug",
        message: "the supervisor failed to execute the command",
        reason: errorMessage(error),
        suggestions: [{ command: "cluster status" }, "please report this bug"],
        exitCode: exitCodes.bug,
        applied: "unknown",
      };

/**
 * Sends a request. Throws the error of the supervisor if it cannot execute the request. Returns "not-running" if there
 * is no such supervisor, and "no-reply" if it may have received and executed the request.
 */
export async function callControl(
  supervisor: SupervisorRecord | null,
  request: ControlRequest,
  timeoutMs: number,
): Promise<ClusterState | "not-running" | "no-reply"> {
  if (supervisor === null) return "not-running";
  const text = await postJson(supervisor, JSON.stringify(request), timeoutMs);
  if (text === "not-running" || text === "no-reply") return text;
  const reply = JSON.parse(text) as ControlReply;
  if (reply.kind === "failed") throw new OperatorError(reply.error);
  return reply;
}

/** Does not use `fetch`, which would send the request to the proxy in `HTTP_PROXY`. */
function postJson(
  { control, token }: SupervisorRecord,
  body: string,
  timeoutMs: number,
): Promise<string> {
  const { promise, resolve } = Promise.withResolvers<string>();
  const fail = (error: unknown): void =>
    resolve(errorCode(error) === "ECONNREFUSED" ? "not-running" : "no-reply");
  const headers = { authorization: `Bearer ${token}` };
  const signal = AbortSignal.timeout(timeoutMs);
  const request = httpRequest(control, { method: "POST", headers, signal }, (response) => {
    const chunks: string[] = [];
    response.setEncoding("utf8");
    response.on("data", (chunk: string) => chunks.push(chunk));
    response.on("error", fail);
    response.on("end", () => {
      if (response.statusCode === 200) resolve(chunks.join(""));
      // With another status, the port is now used by another program or another supervisor.
      else resolve(response.statusCode === 500 ? "no-reply" : "not-running");
    });
  });
  request.on("error", fail);
  request.end(body);
  return promise;
}
