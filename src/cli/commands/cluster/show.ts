/**
 * `cluster show`: prints a snapshot of each node's state. It queries the nodes directly, so it
 * works without a leader.
 */

import { formatAddress } from "../../../base/address.ts";
import { exitCodes } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import {
  formatSexp,
  parseSexp,
  type Sexp,
  type SexpList,
  symbol,
  tagged,
} from "../../../base/sexpr.ts";
import { createEndpointResolver } from "../../../connection/cluster-survey.ts";
import { queryCluster, StatusPoller } from "../../../connection/node-client.ts";
import type {
  ClusterStatus,
  NodeStatusReport,
} from "../../../diagnostics/reports/cluster-status.ts";
import { flag, nodeOrLeader, optionalArgument } from "../../args/flag-values.ts";
import { resolveTarget, type Target, targetArgs } from "../../args/target.ts";
import { invalidValue } from "../../args/usage-errors.ts";
import { type CommandContext, command } from "../../command.ts";
import {
  arrangeSnapshot,
  changedFields,
  indentChanges,
  indentSnapshot,
} from "../../output/node-snapshot.ts";
import { screenOf } from "../../output/sexpr-printer.ts";
import { pollUntilSignal, signalExitCode } from "../../signals.ts";
import { replyTimeoutArg } from "./command-timeout.ts";
import { throwWithoutQuorum } from "./status-errors.ts";

const pollMs = 100;

export const showCommand = command({
  description:
    "Print the state of one node or all nodes as an s-expression. Exit 3 if none of them responds.",
  args: {
    node: optionalArgument("Node id, or the word leader (default: all)", nodeOrLeader),
    full: flag("Print every field: addresses, limits, counters and more"),
    follow: flag("Keep running and print changes", { alias: "f" }),
    ...targetArgs,
    timeout: replyTimeoutArg,
  },
  examples: {
    "rusty-boat cluster show": "role, term, log and store of each node",
    "rusty-boat cluster show leader --full": "everything the leader knows",
    "rusty-boat cluster show --follow": "watch an election",
  },
  onlyLists: true,
  async run({ args, context }) {
    const target = await resolveTarget(args);
    const poller = new StatusPoller();
    using cleanup = new DisposableStack();
    cleanup.defer(() => poller.close());
    const resolve = createEndpointResolver(target.machine, target.lookupMs);
    const query = context.client?.queryStatus ?? poller.query;
    const ask = (nodes: Target["nodes"]): Promise<ClusterStatus> =>
      queryCluster({ ...target, nodes, resolve }, args.timeout, query);
    let status = await ask(target.nodes);
    let node = selectNode(args.node, status, target);
    const selected = (): readonly NodeStatusReport[] =>
      status.nodes.filter(({ id }) => node === null || id === node);
    const isRunning = (report: NodeStatusReport): boolean => report.status !== null;
    if (args.follow !== true && !status.nodes.some(isRunning)) throwWithoutQuorum(status, target);
    const printer = new SnapshotPrinter(context, args.full === true);
    await printer.print(selected());
    if (args.follow !== true)
      return selected().some(isRunning) ? exitCodes.ok : exitCodes.unreachable;
    const signal = await pollUntilSignal(pollMs, async () => {
      // Each poll queries all members discovered so far. The command can then keep showing the
      // cluster even if the node that it first contacted goes down.
      status = await ask(status.nodes.map(({ id, address, pid }) => ({ id, address, pid })));
      if (args.node === "leader") node = status.leader ?? node;
      await printer.print(selected());
    });
    return signalExitCode(signal);
  },
});

/** Resolves the NODE argument to a node ID, or to null if all nodes are selected. */
function selectNode(
  name: NodeId | "leader" | undefined,
  status: ClusterStatus,
  target: Target,
): NodeId | null {
  if (name === undefined) return null;
  if (name === "leader") {
    throwWithoutQuorum(status, target);
    return status.leader;
  }
  const isAnyRunning = status.nodes.some((node) => node.status !== null);
  if (!isAnyRunning || status.nodes.some(({ id }) => id === name)) return name;
  const ids = status.nodes.flatMap(({ id }) => id ?? []);
  const expected = `a node in the cluster: ${ids.join(", ")}`;
  const example = { command: `cluster show ${ids[0]}` };
  throw invalidValue({ source: "NODE", value: `${name}`, expected, example });
}

/** Prints each node's state in full the first time, and only the changes after that. */
class SnapshotPrinter {
  readonly #context: CommandContext;
  readonly #isFull: boolean;
  /** The most recently printed state of each node, keyed by address. */
  readonly #printed = new Map<string, SexpList>();

  constructor(context: CommandContext, isFull: boolean) {
    this.#context = context;
    this.#isFull = isFull;
  }

  async print(reports: readonly NodeStatusReport[]): Promise<void> {
    const { output } = this.#context;
    const screen = screenOf(this.#context);
    for (const report of reports) {
      const address = formatAddress(report.address);
      const whole = report.snapshot === undefined ? absence(report) : parseSexp(report.snapshot);
      const shown = arrangeSnapshot(whole, this.#isFull);
      const before = this.#printed.get(address);
      this.#printed.set(address, shown);
      const changes = before === undefined ? null : changedFields(before, shown);
      if (changes?.length === 0) continue;
      if (output.format === "json") await output.printJson(reportJson(report));
      else if (output.format === "sexpr") await output.printLine(formatSexp(whole));
      else if (changes === null) await output.printLine(indentSnapshot(shown, screen));
      else await output.printLine(indentChanges(shown, changes, { screen, at: new Date() }));
    }
    await output.flush();
  }
}

const absence = ({ id, address, error }: NodeStatusReport): Sexp =>
  tagged(
    "node",
    id ?? symbol("unknown"),
    tagged("unreachable", formatAddress(address), error ?? ""),
  );

const reportJson = ({ id, address, status, error, snapshot }: NodeStatusReport): object => ({
  node: id,
  address: formatAddress(address),
  role: status?.role ?? null,
  term: status?.term ?? null,
  last: status?.last ?? null,
  commit: status?.commit ?? null,
  applied: status?.applied ?? null,
  error,
  snapshot: snapshot ?? null,
});
