/**
 * The layer between `Client` and its users: the library, the command line and the gateways. It sends requests, classifies
 * their results (client/failure.ts), and keeps the list of members. cluster-search.ts finds the cluster, client/pages.ts
 * reads pages, and `Client.watch` opens watches.
 */
import { formatAddress } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import { addMs } from "../base/ids.ts";
import { classifyResult, type RequestFailure } from "../client/failure.ts";
import type { NodeReport, Request, RequestId, RequestResult } from "../client/request.ts";
import type { Operation } from "../store/operations/command.ts";
import type { Client } from "./client.ts";

/** The store has replied. The reply can be a refusal (`classifyReply`). */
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

/** By default, a request is linearizable and new. */
export function sendRequest(
  client: Pick<Client, "now" | "submit">,
  request: Pick<Request, "operation"> & Partial<Omit<Request, "deadline">>,
  timeoutMs: number,
): Promise<Outcome> {
  const { operation, consistency = "linearizable", retryOf = null, ageMsMax, onBehalfOf } = request;
  const deadline = addMs(client.now, timeoutMs);
  return new Promise((resolve) =>
    client.submit({ operation, consistency, retryOf, deadline, ageMsMax, onBehalfOf }, (result) =>
      resolve(toOutcome(result, operation)),
    ),
  );
}

const membersTiming = { intervalMs: 2000, responseMs: 1000 } as const;

/**
 * The members that a client has learned, for all parts of its process. A client learns them from responses, so an idle one
 * would be left with nodes that have failed or were removed. This class keeps asking.
 */
export class Members {
  readonly #client: Client;
  #cancelTimer: () => void;
  #answered: Promise<unknown> | null = null;

  constructor(client: Client, { asksAtOnce = true } = {}) {
    this.#client = client;
    this.#cancelTimer = this.#schedule();
    if (asksAtOnce) void this.refresh();
  }

  /** One address for each member; one at which it has responded, if there is one. */
  get known(): readonly NodeReport[] {
    const byMember = new Map<number | string, NodeReport>();
    for (const node of this.#client.report()) {
      const member = node.id ?? formatAddress(node.address);
      if (byMember.get(member)?.reachability.kind !== "answered") byMember.set(member, node);
    }
    return [...byMember.values()];
  }

  /** Asks the nodes for the members. Resolves after the first response, or when all nodes have failed. */
  async refresh(): Promise<readonly NodeReport[]> {
    this.#answered ??= this.#ask().finally(() => {
      this.#answered = null;
    });
    await this.#answered;
    return this.known;
  }

  #ask(): Promise<unknown> {
    const deadline = addMs(this.#client.now, membersTiming.responseMs);
    const responses = this.#client.report().map(async ({ address }) => {
      const result = await this.#client.submitToNode({
        address,
        deadline,
        query: { kind: "status" },
      });
      return result.kind === "node-response" ? result : Promise.reject(result);
    });
    return Promise.any(responses).catch(() => null);
  }

  #schedule(): () => void {
    const { clock } = this.#client;
    return clock.scheduleAt(addMs(clock.now(), membersTiming.intervalMs), () => {
      this.#cancelTimer = this.#schedule();
      void this.refresh();
    });
  }

  close(): void {
    this.#cancelTimer();
  }
}
