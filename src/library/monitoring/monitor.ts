/**
 * Implements `metrics` and `health`, which return text that an application can serve from its own
 * HTTP server, typically for an embedded node.
 */

import { formatAddress } from "../../base/address.ts";
import { describeValue } from "../../base/describe-value.ts";
import { ClusterObserver } from "../../connection/cluster-observer.ts";
import { reportHealth } from "../../diagnostics/health-checks.ts";
import { formatBackupMetrics, formatMetrics } from "../../diagnostics/metrics.ts";
import type { FeedMessage } from "../../diagnostics/reports/cluster-activity.ts";
import { untilAborted } from "../abort.ts";
import { checkOptions, fieldError } from "../arguments.ts";
import { abortError, type CallOptions, type Calls, callOptions } from "../calls.ts";
import { BoatError, closedError, hasCode } from "../errors.ts";
import type { KeyCalls } from "../key-calls.ts";
import { emptyRange } from "../range.ts";
import { QueueMetrics, queueMetricLimits } from "./queue-metrics.ts";

/** Options for `health`. */
export type HealthOptions = CallOptions & {
  /**
   * The check to run. "ready" tests whether the node can serve requests, like `/readyz`. "alive"
   * fails only if the node needs a restart, like `/livez`. "serving" tests whether the cluster
   * answers this client's reads, even if some nodes are down. Default: "ready" for a client with an
   * embedded node, and "serving" otherwise.
   */
  readonly check?: "ready" | "alive" | "serving";
};

/** The result of `health`. */
export type Health = {
  /** True if all checks passed. */
  readonly isOk: boolean;
  /** A report with one line per check, followed by a summary. */
  readonly text: string;
};

/** @internal */
export class Monitor {
  readonly #calls: Calls;
  readonly #root: KeyCalls;
  readonly #queues: QueueMetrics;

  constructor(calls: Calls, root: KeyCalls) {
    this.#calls = calls;
    this.#root = root;
    this.#queues = new QueueMetrics(root, calls.machine.clock);
  }

  async metrics(options: CallOptions): Promise<string> {
    checkOptions(options, callOptions, "metrics");
    this.#calls.checkCall(options);
    const waitMs = options.timeoutMs ?? Math.min(this.#calls.timeoutMs, queueMetricLimits.waitMs);
    const parts = Promise.all([
      this.#observe(options),
      this.#queues.format(waitMs),
      this.#calls.backupStatus?.(options.timeoutMs ?? this.#calls.timeoutMs),
    ]);
    const [nodes, queues, backup] = await this.#wait(parts, options);
    return formatMetrics(nodes) + queues + (backup ? formatBackupMetrics(backup) : "");
  }

  async health(options: HealthOptions): Promise<Health> {
    checkOptions(options, [...callOptions, "check"], "health");
    const { check = this.#calls.ownNode === null ? "serving" : "ready", ...rest } = options;
    if (check === "serving") return this.#checkServing(rest);
    if (check !== "ready" && check !== "alive") {
      const rule = `"ready", "alive" or "serving", not ${describeValue(check)}`;
      throw fieldError({ call: "health", name: "check" }, rule);
    }
    // When an embedded node fails, its client is closed. A health probe must then report the node
    // as unhealthy instead of throwing.
    if (this.#calls.closed.aborted) return reportHealth(this.#closedNodes(), check);
    this.#calls.checkCall(options);
    return reportHealth(await this.#wait(this.#observe(options), options), check);
  }

  async #checkServing(options: CallOptions): Promise<Health> {
    if (!this.#calls.closed.aborted) this.#calls.checkCall(options);
    // A call that waits for an embedded cluster's other instances makes the node log why it waits.
    if (options.timeoutMs === Number.POSITIVE_INFINITY) this.#calls.startTimeoutMs();
    try {
      await this.#root.list(emptyRange, { ...options, limit: 1 });
      return { isOk: true, text: "[+]read ok\nserving check passed\n" };
    } catch (error) {
      if (!(error instanceof BoatError) || hasCode(error, "aborted")) throw error;
      const [problem] = error.message.split("\n");
      return { isOk: false, text: `[-]read failed: ${problem}\nserving check failed\n` };
    }
  }

  /**
   * Fetches the status of the embedded node, or of all nodes if there is no embedded node. An
   * application instance with an embedded node deliberately ignores the other nodes. If each
   * instance checked all nodes, one failed node would make every instance fail its readiness check.
   */
  async #observe({
    timeoutMs = this.#calls.timeoutMs,
  }: CallOptions): Promise<readonly FeedMessage[]> {
    const { ownNode } = this.#calls;
    const { nodes, namedNodes, cluster, keys, machine } = this.#calls.currentTarget();
    const observer = new ClusterObserver({
      nodes: ownNode === null ? nodes : [ownNode],
      namedNodes,
      followsMembers: ownNode === null,
      clusterId: cluster,
      keys,
      machine: machine ?? this.#calls.machine,
      timeoutMs,
      limitMs: timeoutMs,
    });
    try {
      return await observer.observe();
    } finally {
      observer.close();
    }
  }

  #closedNodes(): readonly FeedMessage[] {
    const { client, closed, ownNode } = this.#calls;
    const address = ownNode === null ? "" : formatAddress(ownNode.address);
    const error = closedError(closed).message;
    return [{ at: client.now, node: null, address, activity: null, error }];
  }

  #wait<Result>(work: Promise<Result>, { signal }: CallOptions): Promise<Result> {
    return this.#calls.machine.wait(
      signal === undefined ? work : untilAborted(work, signal, () => abortError(signal)),
    );
  }
}
