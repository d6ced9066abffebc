/**
 * The interactive terminal view of `cluster up`. Events are printed as ordinary lines that stay in
 * the scrollback. A table of the nodes appears below the events and is redrawn in place.
 */

import { formatAddress } from "../../../base/address.ts";
import { must } from "../../../base/assert.ts";
import { OperatorError } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { ControlRequest } from "../../../devcluster/control.ts";
import type { LocalCluster } from "../../../devcluster/local-cluster.ts";
import { lastLines, nodeLogPath } from "../../../devcluster/node-process.ts";
import { formatPartition, type SupervisedNode } from "../../../devcluster/supervisor.ts";
import type { ClusterStatus } from "../../../diagnostics/reports/cluster-status.ts";
import type { NodeAction, Partition } from "../../../gateway/control-action.ts";
import { formatError, toOperatorError } from "../../output/format-error.ts";
import { escapeControl } from "../../output/format-values.ts";
import { wrapLine } from "../../output/layout.ts";
import type { Colors, Output } from "../../output/output.ts";
import { toPrintable } from "../../output/output.ts";
import { formatLeader, quorumLabels } from "../../output/status-table.ts";
import { recordInterrupt, type Signals } from "../../signals.ts";
import { parseGroups } from "./control-commands.ts";
import { type DisplayedEvent, type EventView, EventWriter, formatEvent } from "./events.ts";

const redrawMs = 200;
const logLineCount = 15;
const inputLengthMax = 200;

const keysHelp = [
  "k  kill (SIGKILL)   x  partition the network   1-9, up, down  select a node",
  "s  stop (SIGTERM)   h  end the partition       l  show the log",
  "r  restart          p  pause or resume         q  stop all nodes and quit",
] as const;
const keysLine = "kill stop restart pause x:partition heal logs quit ?:help";

type DashboardOptions = {
  readonly output: Output;
  readonly cluster: LocalCluster;
  readonly signals: Signals;
  readonly dataFolder: string;
};

export class Dashboard implements EventView {
  readonly #options: DashboardOptions;
  readonly #writer = new EventWriter();
  readonly #redraw: ReturnType<typeof setInterval>;
  #selected: NodeId;
  #partitionInput: string | null = null;
  #showsHelp = false;
  /** The table lines that are currently on the screen. */
  #visibleLines: readonly string[] = [];

  constructor(options: DashboardOptions) {
    this.#options = options;
    this.#selected = must(options.cluster.nodes[0], "a cluster has at least one node").id;
    process.stdin.setRawMode(true);
    process.stdin.setEncoding("utf8");
    // Once the terminal has closed, it can be neither read nor restored. That is not a failure.
    process.stdin.on("error", () => undefined);
    process.stdin.on("data", this.#onInput);
    this.#redraw = setInterval(() => this.#draw([]), redrawMs);
  }

  get closed(): Promise<"closed"> {
    return this.#writer.closed;
  }

  readonly show = (event: DisplayedEvent): void => {
    const { colors } = this.#options.output;
    const lines = formatEvent(event).split("\n");
    if (event.kind === "ready") this.#draw(lines.map(colors.green));
    else this.#draw(event.kind === "ended" ? lines.map(colors.yellow) : lines);
  };

  /** Restores the terminal and erases the table, leaving the printed events in place. */
  readonly close = async (): Promise<void> => {
    clearInterval(this.#redraw);
    process.stdin.off("data", this.#onInput);
    process.stdin.setRawMode(false);
    process.stdin.pause();
    this.#write(this.#eraseSequence());
    await this.#writer.written;
  };

  readonly #onInput = (data: string | Buffer): void => {
    for (const key of splitKeys(String(data))) {
      if (this.#partitionInput !== null) this.#editPartitionInput(key);
      else this.#handleAction(keyAction(key, this.#options.cluster.nodes, this.#selected));
      this.#draw([]);
    }
  };

  #handleAction(action: KeyAction | null): void {
    if (action === null) return;
    switch (action.kind) {
      case "select":
        this.#selected = action.node;
        return;
      case "help":
        this.#showsHelp = !this.#showsHelp;
        return;
      case "enter-partition":
        this.#partitionInput = "";
        return;
      case "logs":
        return this.#showLog(action.node);
      case "quit":
        return this.#options.signals.raise("SIGTERM");
      case "interrupt":
        recordInterrupt("keystroke");
        return this.#options.signals.raise("SIGINT");
      default:
        return this.#execute(action);
    }
  }

  /**
   * Handles a key press while the user is typing the groups for a network partition. Enter applies
   * the partition, and Escape cancels it.
   */
  #editPartitionInput(key: string): void {
    const input = this.#partitionInput ?? "";
    if (key === ctrlC || key === escapeKey) this.#partitionInput = null;
    else if (key === "\u007f" || key === "\b") this.#partitionInput = input.slice(0, -1);
    else if (key === "\r" || key === "\n") {
      this.#partitionInput = null;
      this.#partition(input);
    } else if (input.length < inputLengthMax && /^[\d,/node ]+$/.test(key))
      this.#partitionInput = input + key;
  }

  #partition(text: string): void {
    try {
      const partition = { groups: parseGroups(text), isOneWay: false };
      this.#execute({ kind: "partition", partition });
    } catch (error) {
      this.#showError(error);
    }
  }

  #execute(request: ControlRequest): void {
    void this.#options.cluster.execute(request).catch(this.#showError);
  }

  readonly #showError = (error: unknown): void => {
    const { colors } = this.#options.output;
    if (error instanceof OperatorError) this.#draw([colors.yellow(error.message)]);
    else this.#draw(formatError(toOperatorError(error), { format: "text", colors }).split("\n"));
  };

  #showLog(node: NodeId): void {
    const { output, dataFolder } = this.#options;
    const { lines } = lastLines(nodeLogPath(dataFolder, node), logLineCount);
    const title = output.colors.bold(`last ${lines.length} lines of node${node}'s log:`);
    this.#draw([title, ...lines.map((line) => `  ${escapeControl(line)}`)]);
  }

  /**
   * Prints the given lines above the table and redraws the table. Does nothing if there are no new
   * lines and the table is unchanged.
   */
  #draw(above: readonly string[]): void {
    const { cluster, output } = this.#options;
    const table = renderDashboard({
      nodes: cluster.nodes,
      status: cluster.status,
      partition: cluster.partition,
      selected: this.#selected,
      partitionInput: this.#partitionInput,
      showsHelp: this.#showsHelp,
      columns: process.stdout.columns || 80,
      colors: output.colors,
    });
    if (above.length === 0 && table.join("\n") === this.#visibleLines.join("\n")) return;
    const erase = this.#eraseSequence();
    this.#visibleLines = table;
    this.#write(
      `${erase}${[...above.map((line) => toPrintable(line, output.colors)), ...table].join("\n")}\n`,
    );
  }

  #eraseSequence(): string {
    const lines = this.#visibleLines.length;
    this.#visibleLines = [];
    return lines === 0 ? "" : `\u001b[${lines}A\u001b[J`;
  }

  #write(text: string): void {
    const { output } = this.#options;
    this.#writer.add(() => output.write(text).then(() => output.flush()));
  }
}

const escapeKey = "\u001b";
const ctrlC = "\u0003";

/** Splits terminal input into key presses. An arrow key is a sequence of three characters. */
export function splitKeys(data: string): readonly string[] {
  const characters = [...data];
  const keys: string[] = [];
  while (characters.length > 0) {
    const isArrowKey = characters[0] === escapeKey && characters[1] === "[";
    keys.push(characters.splice(0, isArrowKey ? 3 : 1).join(""));
  }
  return keys;
}

type KeyAction =
  | { readonly kind: NodeAction; readonly node: NodeId }
  | { readonly kind: "select" | "logs"; readonly node: NodeId }
  | { readonly kind: "heal" }
  | { readonly kind: "enter-partition" | "help" | "quit" | "interrupt" };

/**
 * Returns the action for a key press, or null if the key is not bound. `nodes` must be in display
 * order.
 */
export function keyAction(
  key: string,
  nodes: readonly Pick<SupervisedNode, "id" | "state">[],
  selected: NodeId,
): KeyAction | null {
  const index = nodes.findIndex(({ id }) => id === selected);
  const node = selected;
  switch (key) {
    case "k":
    case "K":
      return { kind: "kill", node };
    case "s":
      return { kind: "stop", node };
    case "r":
      return { kind: "restart", node };
    case "p":
      return { kind: nodes[index]?.state === "paused" ? "resume" : "pause", node };
    case "l":
      return { kind: "logs", node };
    case "x":
      return { kind: "enter-partition" };
    case "h":
      return { kind: "heal" };
    case "q":
      return { kind: "quit" };
    case ctrlC:
      return { kind: "interrupt" };
    case "?":
      return { kind: "help" };
    case "\u001b[A":
      return { kind: "select", node: nodes.at(index - 1)?.id ?? selected };
    case "\u001b[B":
    case "\t":
      return { kind: "select", node: nodes[(index + 1) % nodes.length]?.id ?? selected };
    default: {
      const named = nodes.find(({ id }) => `${id}` === key);
      return named === undefined ? null : { kind: "select", node: named.id };
    }
  }
}

type DashboardView = {
  readonly nodes: readonly SupervisedNode[];
  readonly status: ClusterStatus;
  readonly partition: Partition | null;
  readonly selected: NodeId;
  /** The text typed so far after pressing `x`, or null if the user is not entering a partition. */
  readonly partitionInput: string | null;
  readonly showsHelp: boolean;
  readonly columns: number;
  readonly colors: Colors;
};

/**
 * Returns the lines of the dashboard. No line may be wider than the terminal, because the next
 * redraw erases the table by counting its lines.
 */
export function renderDashboard(view: DashboardView): readonly string[] {
  const { colors, status, partition, partitionInput } = view;
  const width = Math.max(1, view.columns - 1);
  const fit = (text: string): readonly string[] =>
    wrapLine(text, width)
      .split("\n")
      .flatMap((line) => line.match(new RegExp(`.{1,${width}}`, "g")) ?? []);
  const leader = formatLeader(status);
  const quorum = status.quorum === "yes" ? "" : `, ${quorumLabels[status.quorum]}`;
  const split = partition === null ? "" : `, network partition ${formatPartition(partition)}`;
  const input = `groups, for example 1,2/3,4,5 (Esc cancels): ${escapeControl(partitionInput ?? "")}`;
  const help = view.showsHelp ? keysHelp : [keysLine];
  return [
    ...fit(`${leader}, term ${status.term}${quorum}${split}`).map(colors.bold),
    ...view.nodes.flatMap((node) => fit(formatNode(node, view)).map(colorOf(node, view))),
    ...(partitionInput === null ? help.flatMap(fit).map(colors.dim) : fit(input)),
  ];
}

function colorOf({ id, state }: SupervisedNode, { colors, status }: DashboardView) {
  if (state !== "running") return state === "paused" ? colors.yellow : colors.red;
  if (status.leader === id) return colors.green;
  const isSilent = status.nodes.some((node) => node.id === id && node.status === null);
  return isSilent ? colors.yellow : (text: string) => text;
}

function formatNode({ id, pid, state }: SupervisedNode, view: DashboardView): string {
  const report = view.status.nodes.find((node) => node.id === id);
  const selectionMark = id === view.selected ? ">" : " ";
  const leaderMark = view.status.leader === id ? "*" : " ";
  const address = report === undefined ? "" : formatAddress(report.address);
  const node = `${selectionMark} node${id} ${leaderMark} ${address.padEnd(15)}  ${`${pid ?? "-"}`.padEnd(7)}`;
  if (state !== "running") return `${node}  ${state}`;
  if (report === undefined || report.status === null) return `${node}  running, no response`;
  const { role, term, commit, last } = report.status;
  return `${node}  ${escapeControl(role).padEnd(9)}  term ${term}  commit ${commit}  last ${last}`;
}
