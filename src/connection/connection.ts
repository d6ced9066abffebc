/**
 * The layer between `Client` and its users: the library, the CLI, backups and the gateways. This
 * layer sends requests and classifies the results (client/failure.ts).
 *
 * Operations that need more than one request are implemented in pages.ts.
 */
import { assert } from "../base/assert.ts";
import { addMs } from "../base/ids.ts";
import { classifyResult, type RequestFailure } from "../client/failure.ts";
import type { RenewalHost } from "../client/locks/lease-renewals.ts";
import type { NodeReport, Request, RequestId, RequestResult } from "../client/request.ts";
import type { Operation } from "../operations/command.ts";
import type { Client } from "./client.ts";

/**
 * A result that contains the store's reply. The reply itself can still be an error (see
 * `classifyReply`).
 */
export type Committed = Extract<RequestResult, { kind: "committed" }>;

export type Failed = {
  readonly kind: "failed";
  readonly failure: RequestFailure;
  readonly requestId: RequestId | null;
  readonly nodes: readonly NodeReport[];
};

export type Outcome = Committed | Failed;

export const toOutcome = (result: RequestResult, operation: Operation): Outcome =>
  result.kind === "committed" ? result : toFailed(result, operation);

export function toFailed(result: Exclude<RequestResult, Committed>, operation: Operation): Failed {
  assert(result.kind !== "node-response", "only a request to a node has this result");
  const { requestId, nodes } = result;
  return { kind: "failed", failure: classifyResult(result, operation), requestId, nodes };
}

/** The part of `Client` that a connection needs. */
export type RequestClient = Pick<Client, "now" | "submit"> &
  Partial<Pick<Client, "onStoreReplaced">>;

export class Connection<Own extends RequestClient = RequestClient> implements RenewalHost {
  readonly client: Own;

  constructor(client: Own) {
    this.client = client;
  }

  readonly submit: Client["submit"] = (request, onResult) => this.client.submit(request, onResult);

  readonly onStoreReplaced: Client["onStoreReplaced"] = (listener) =>
    this.client.onStoreReplaced?.(listener) ?? (() => undefined);

  /**
   * Sends a request and resolves to its outcome. By default the request is linearizable and is not
   * a retry.
   */
  send(
    request: Pick<Request, "operation"> & Partial<Omit<Request, "deadline">>,
    timeoutMs: number,
  ): Promise<Outcome> {
    const {
      operation,
      consistency = "linearizable",
      retryOf = null,
      ageMsMax,
      onBehalfOf,
      pin,
      levelMin,
    } = request;
    const deadline = addMs(this.client.now, timeoutMs);
    return new Promise((resolve) =>
      this.submit(
        { operation, consistency, retryOf, deadline, ageMsMax, onBehalfOf, pin, levelMin },
        (result) => resolve(toOutcome(result, operation)),
      ),
    );
  }
}
