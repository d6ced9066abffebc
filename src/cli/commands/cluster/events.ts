/**
 * Prints the events of `cluster up`, one per line. Scripts wait for the line that starts with
 * `ready`.
 */

import { unreachable } from "../../../base/assert.ts";
import { OperatorError } from "../../../base/error.ts";
import type { ClusterReady } from "../../../devcluster/control.ts";
import type { ClusterEvent } from "../../../devcluster/local-cluster.ts";
import { reservedKeysReason, reservedKeysRemedy } from "../../../diagnostics/cluster-level.ts";
import { describeExit } from "../../../platform/child-process.ts";
import { escapeControl, pluralize } from "../../output/format-values.ts";
import { BrokenPipe, type CommandResult, type Output } from "../../output/output.ts";

export type DisplayedEvent = ClusterEvent | { readonly kind: "stopping" | "down" };

/** Displays cluster events, either as plain lines or in the dashboard. */
export interface EventView {
  readonly show: (event: DisplayedEvent) => void;
  /** Resolves when the process reading stdout closes the pipe. */
  readonly closed: Promise<"closed">;
  /** Closes the view, and resolves once all events have been written. */
  readonly close: () => Promise<void>;
}

/**
 * Writes events to the output in order, one at a time. A write can fail, for example because the
 * disk is full. The writer then drops the event, so that the failure does not bring down the nodes.
 */
export class EventWriter {
  readonly #closed = Promise.withResolvers<"closed">();
  written: Promise<void> = Promise.resolve();

  /** Resolves when the process reading stdout closes the pipe. */
  get closed(): Promise<"closed"> {
    return this.#closed.promise;
  }

  add(write: () => Promise<void>): void {
    this.written = this.written.then(write).catch((error: unknown) => {
      if (error instanceof BrokenPipe) this.#closed.resolve("closed");
      else if (!(error instanceof OperatorError)) throw error;
    });
  }
}

export function createEventPrinter(output: Output): EventView {
  const writer = new EventWriter();
  return {
    closed: writer.closed,
    close: () => writer.written,
    show: (event) =>
      writer.add(async () => {
        await output.print(eventResult(event));
        await output.flush();
      }),
  };
}

export const eventResult = (event: DisplayedEvent): CommandResult => ({
  text: () => formatEvent(event),
  json: () => {
    const { kind, ...rest } = event;
    return { event: kind, ...rest };
  },
});

export function formatEvent(event: DisplayedEvent): string {
  switch (event.kind) {
    case "ready":
      return formatReady(event);
    case "leader":
      return `node${event.node} is the leader in term ${event.term}`;
    case "page":
      return event.page;
    case "etcd":
      return `etcd's API on ${event.address}`;
    case "level-held-back":
      return `the cluster stays at feature level ${event.level}: ${reservedKeysReason}; ${reservedKeysRemedy}`;
    case "leader-lost":
      return `the cluster has no leader (term ${event.term})`;
    case "started":
      return `node${event.node} started, process ${event.pid}`;
    case "ended":
      return formatEnded(event);
    case "paused":
    case "resumed":
      return `node${event.node} is ${event.kind}`;
    case "removed":
      return `node${event.node} was removed from the cluster; its data is kept`;
    case "partitioned":
      return `network partition: ${event.partition}`;
    case "healed":
      return "network partition ended";
    case "stopping":
      return "stopping all nodes; send the signal again to kill them";
    case "down":
      return "all nodes have stopped; their data is kept";
    default:
      return unreachable(event);
  }
}

function formatReady({ nodes, failed, leader, term, ms, page }: ClusterReady): string {
  const running = failed.length === 0 ? "" : `${nodes - failed.length} of `;
  return `ready ${running}${pluralize(nodes, "node")}, leader node${leader} (term ${term}), ${ms} ms${page === null ? "" : `\n${page}`}`;
}

function formatEnded(event: Extract<DisplayedEvent, { kind: "ended" }>): string {
  if (event.state === "killed") return `node${event.node} was killed`;
  const lines = event.lines.map((line) => `\n    ${escapeControl(line)}`).join("");
  const log = lines === "" ? "" : `; last lines of its log:${lines}`;
  return `node${event.node} ${event.state} (${describeExit(event.exit)})${log}`;
}
