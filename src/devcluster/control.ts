/**
 * The supervisor's control channel, which receives commands from other terminals. It uses HTTP on
 * the loopback interface, on a port chosen by the operating system.
 *
 * Requests must carry the token from `cluster.json`. The token proves that the sender is another
 * instance of this program, run by the same user. The contents of requests and replies are
 * therefore trusted without validation.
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
import type { Conditional, Faults, NodeAction, Partition } from "../gateway/control-action.ts";
import { challenge } from "../gateway/key-header.ts";
import { loopbackHost } from "../platform/local-hosts.ts";
import { isSameMac } from "../protocol/encryption.ts";
import type { SupervisorRecord } from "./cluster-file.ts";

export type ControlRequest =
  | { readonly kind: "state" | "heal" | "down" }
  /**
   * Performs an action on one node. The "remove" action applies to a node that is no longer a
   * cluster member. The supervisor stops that node and deletes the node's entry from
   * `cluster.json`.
   */
  | ({ readonly kind: NodeAction | "remove"; readonly node: NodeId } & Conditional)
  | ({ readonly kind: "partition"; readonly partition: Partition } & Conditional)
  /**
   * Starts a new node, which then joins the cluster. If `replaces` is set, the node with that ID is
   * removed once the new node has become a voter.
   */
  | {
      readonly kind: "add";
      readonly as: "voter" | "learner";
      readonly replaces: NodeId | null;
    };

/** A node whose process exited unexpectedly, without a command stopping it. */
export type FailedNode = {
  readonly node: NodeId;
  readonly exitCode: ExitCode;
  readonly reason: string;
};

/**
 * Reports that the cluster has elected its first leader. `ms` is the time since startup, and
 * `failed` lists the nodes that exited before the election.
 */
export type ClusterReady = {
  readonly nodes: number;
  readonly leader: number;
  readonly term: number;
  readonly ms: number;
  readonly failed: readonly FailedNode[];
  /** URL of the web UI, including its access key. Null if the HTTP server is not running. */
  readonly page: string | null;
};

export type ClusterState = {
  readonly ready: ClusterReady | null;
  /** The web UI is served before the cluster has a leader. */
  readonly page: ClusterReady["page"];
  readonly states: Readonly<Record<string, string>>;
  readonly partition: string | null;
  readonly added: NodeId | null;
  /** The recent changes of the faults, oldest first. */
  readonly faults: readonly Faults[];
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
        return new Response("unauthorized\n", { status: 401, headers: challenge });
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
 * Sends a request to the supervisor and returns the cluster's state. Returns "not-running" if the
 * supervisor is not running. Returns "no-reply" if the supervisor did not answer, in which case the
 * request may still have been executed. If the request fails, rethrows the supervisor's error.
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

/**
 * Posts `body` to the supervisor. This avoids `fetch`, which would route the request through the
 * proxy in `HTTP_PROXY`.
 */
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
      // Any status other than 200 or 500 means that a different program or supervisor has taken
      // over the port.
      else resolve(response.statusCode === 500 ? "no-reply" : "not-running");
    });
  });
  request.on("error", fail);
  request.end(body);
  return promise;
}
