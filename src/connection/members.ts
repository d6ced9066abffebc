/** Shares the cluster members that a client has discovered with the rest of its process. */
import { formatAddress } from "../base/address.ts";
import { addMs, type Millis } from "../base/ids.ts";
import type { NodeReport } from "../client/request.ts";
import { clientTiming } from "../client/timing.ts";
import type { Client } from "./client.ts";

const membersTiming = { intervalMs: 2000, responseMs: 1000 } as const;

/**
 * Keeps a client's member list fresh by polling the nodes. A client normally learns about members
 * from responses, but an idle client receives no responses. Without polling, an idle client could
 * end up knowing only nodes that have failed or been removed.
 */
export class Members {
  readonly #client: Client;
  #cancelTimer: () => void;
  #answered: Promise<unknown> | null = null;

  constructor(client: Client, { asksImmediately = true } = {}) {
    this.#client = client;
    this.#cancelTimer = this.#schedule(addMs(client.clock.now(), membersTiming.intervalMs));
    if (asksImmediately) void this.refresh();
  }

  /**
   * One report per member. If a member has several addresses, the report for an address that has
   * responded is preferred.
   */
  get known(): readonly NodeReport[] {
    const byMember = new Map<number | string, NodeReport>();
    for (const node of this.#client.report()) {
      const member = node.id ?? formatAddress(node.address);
      if (byMember.get(member)?.reachability.kind !== "answered") byMember.set(member, node);
    }
    return [...byMember.values()];
  }

  /**
   * Asks the nodes for the member list. Resolves after the first response, or once all requests
   * have failed.
   */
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
        query: { kind: "status", isShort: true },
      });
      return result.kind === "node-response" ? result : Promise.reject(result);
    });
    return Promise.any(responses).catch(() => null);
  }

  #schedule(time: Millis): () => void {
    return this.#client.clock.scheduleAt(time, () => this.#refreshIfIdle());
  }

  /**
   * Refreshes the member list if the client is idle, and schedules the next check. A client that is
   * receiving replies from the leader already requests the member list every `membersMs`, so such a
   * client needs no extra refresh.
   */
  #refreshIfIdle(): void {
    const { clock, confirmedAt } = this.#client;
    const now = clock.now();
    const dueAt = addMs(confirmedAt, membersTiming.intervalMs - clientTiming.membersMs);
    const isIdle = dueAt <= now;
    this.#cancelTimer = this.#schedule(isIdle ? addMs(now, membersTiming.intervalMs) : dueAt);
    if (isIdle) void this.refresh();
  }

  close(): void {
    this.#cancelTimer();
  }
}
