/**
 * Panel with one row per node, showing its log and its control buttons. The logs are aligned by
 * index.
 */

import { useEffect, useRef, useState } from "preact/hooks";
import { clusterLevel, formatLevelNote } from "../../diagnostics/cluster-level.ts";
import { statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import { formatNodes, formatNumber } from "../format.ts";
import type { NodeView } from "../model/cluster-view.ts";
import { electionTimerAt } from "../model/election-timer.ts";
import { isIsolated } from "../model/link-state.ts";
import {
  type LogCell,
  type LogColumn,
  logCell,
  logColumns,
  type Stage,
} from "../model/log-window.ts";
import { describeLog, describeRole, firstConflict } from "../model/node-summary.ts";
import { messagesAt } from "../model/recording.ts";
import { currentSource, present, selectedIndex, view } from "../state.ts";
import { killLeader, performWithConfirmation } from "./risky-controls.ts";
import { WithCommands } from "./stored-text.tsx";

const stageNames: Readonly<Record<Stage, string>> = {
  missing: "not here",
  memory: "sent, not yet on disk",
  disk: "on disk",
  committed: "committed",
  applied: "applied",
};

const cellPixels = 30;

/** Hook that tracks how many log cells fit in an element's width. */
function useCellCount() {
  const element = useRef<HTMLDivElement>(null);
  const [count, setCount] = useState(12);
  useEffect(() => {
    const observer = new ResizeObserver(([entry]) => {
      setCount(Math.max(4, Math.floor((entry?.contentRect.width ?? 0) / cellPixels)));
    });
    if (element.current !== null) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return { element, count };
}

export function Nodes() {
  const { element, count } = useCellCount();
  const cluster = view.value;
  const { recording, permissions } = currentSource();
  const columns = logColumns(recording, cluster, count);
  const size = columns[0] === undefined ? 1 : columns[0].to - columns[0].from + 1;
  return (
    <section class="panel nodes" aria-labelledby="nodes-title">
      <header>
        <h2 id="nodes-title">Nodes and their logs</h2>
        <Legend />
        {!permissions.processes ? null : (
          <button type="button" disabled={present.value.leader === null} onClick={killLeader}>
            Kill the leader
          </button>
        )}
      </header>
      <div
        class="rows"
        data-controls={permissions.processes ? "all" : permissions.members ? "elect" : "none"}
      >
        <div class="node-row head">
          <span class="note">
            {size === 1 ? "log index" : `each column: ${formatNumber(size)} entries`}
          </span>
          <div class="cells" ref={element}>
            <IndexRow columns={columns} />
          </div>
        </div>
        {cluster.nodes.map((node) => (
          <div class="node-row" key={node.id} data-node={node.id} data-state={stateOf(node)}>
            <NodeName node={node} />
            <Cells
              columns={columns}
              conflict={firstConflict(recording, cluster, node)}
              cells={(node.isLogRecorded ? columns : []).map((column) =>
                logCell(recording.tracks.get(node.id)!, node, column, cluster.at),
              )}
            />
            {permissions.members ? <NodeControls id={node.id} /> : null}
          </div>
        ))}
      </div>
      <Releases />
    </section>
  );
}

/**
 * Shows each node's release, the cluster's feature level, and anything that blocks an upgrade to a
 * higher level. Renders nothing for simulated nodes, which have no release.
 */
function Releases() {
  const messages = messagesAt(currentSource().recording, view.value.at);
  const statuses = messages.flatMap((message) => statusOf(message) ?? []);
  const level = clusterLevel(statuses);
  const releases = Map.groupBy(statuses, ({ release }) => release);
  if (level === null || releases.has(null)) return null;
  const groups = [...releases].map(
    ([release, nodes]) => `Release ${release}: ${formatNodes(nodes.map(({ id }) => id))}.`,
  );
  const note = formatLevelNote(level) ?? `The feature level is ${level.level}.`;
  return (
    <p class="note releases">
      <span>{groups.join(" ")}</span>{" "}
      <span>
        <WithCommands text={note} />
      </span>
    </p>
  );
}

function stateOf({ error, isRecorded, role }: NodeView): string {
  if (error !== null) return "silent";
  return isRecorded ? role : "unknown";
}

function Legend() {
  return (
    <ul class="legend">
      {(["memory", "disk", "committed", "applied"] as const).map((stage) => (
        <li key={stage}>
          <span class="cell" data-stage={stage} />
          {stage === "memory" ? "sent" : stageNames[stage]}
        </li>
      ))}
      <li>
        <span class="cell" data-stage="disk" data-conflicts />
        conflicts
      </li>
      <li>
        <span class="cell" data-stage="disk">
          <del>1</del>
        </span>
        replaced
      </li>
    </ul>
  );
}

/**
 * Row of selectable log indexes. The whole row is a single tab stop, and the arrow keys move the
 * selection within it.
 */
function IndexRow({ columns }: { readonly columns: readonly LogColumn[] }) {
  const selected = selectedIndex.value;
  const inRange = columns.some(
    ({ from, to }) => selected !== null && from <= selected && selected <= to,
  );
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    const at = columns.findIndex(({ to }) => to >= (selectedIndex.value ?? 0));
    const next = step === undefined ? undefined : columns[at + step];
    if (next === undefined) return;
    event.preventDefault();
    selectedIndex.value = next.to;
    const row = event.currentTarget as HTMLElement;
    (row.children[at + step!] as HTMLElement | undefined)?.focus();
  };
  return (
    <div class="index-row" role="toolbar" aria-label="Select a log entry" onKeyDown={onKeyDown}>
      {columns.map(({ from, to }, at) => {
        const isSelected = selected !== null && from <= selected && selected <= to;
        return (
          <button
            type="button"
            key={from}
            class="index"
            aria-pressed={isSelected}
            aria-label={`Entry ${to}`}
            tabIndex={isSelected || (!inRange && at === 0) ? 0 : -1}
            onClick={() => {
              selectedIndex.value = to;
            }}
          >
            {to % 5 === 0 || isSelected || to - from > 0 ? shortIndex({ from, to }) : "·"}
          </button>
        );
      })}
    </div>
  );
}

/**
 * Abbreviates a long number to its last `count` digits, since neighboring values differ only in
 * those digits.
 */
const lastDigits = (value: number, count: number): string =>
  value < 10 ** (count + 1) ? `${value}` : `…${`${value}`.slice(-count)}`;

const shortIndex = ({ from, to }: LogColumn): string =>
  to - from < 999 ? lastDigits(to, 3) : `${lastDigits(to / 1000, 2)}k`;

function Cells(props: {
  readonly columns: readonly LogColumn[];
  readonly cells: readonly LogCell[];
  /** The index from which the node's entries conflict with the leader's log. */
  readonly conflict: number | null;
}) {
  const selected = selectedIndex.value;
  return (
    <div class="cells">
      {props.cells.map(({ stage, term, removedTerm }, at) => {
        const { from, to } = props.columns[at]!;
        const isSelected = selected !== null && from <= selected && selected <= to;
        const conflicts = stage !== "missing" && props.conflict !== null && to >= props.conflict;
        const state = `${stageNames[stage]}${conflicts ? ", conflicts with the leader's log" : ""}`;
        const about = term === null ? state : `term ${term}, ${state}`;
        return (
          <button
            type="button"
            tabIndex={-1}
            key={from}
            class="cell"
            data-stage={stage}
            data-conflicts={conflicts}
            data-selected={isSelected}
            title={`Entry ${to}: ${about}`}
            aria-label={`Entry ${to}: ${about}`}
            onClick={() => {
              selectedIndex.value = to;
            }}
          >
            {removedTerm === null ? null : <del key="removed">{lastDigits(removedTerm, 2)}</del>}
            {term === null ? null : lastDigits(term, 2)}
          </button>
        );
      })}
    </div>
  );
}

function NodeName({ node }: { readonly node: NodeView }) {
  return (
    <div class="node-name">
      <RoleIcon state={stateOf(node)} />
      <strong>Node {node.id}</strong>
      <span class="role">{describeRole(view.value, node)}</span>
      <span class="note">
        {node.isRecorded
          ? `term ${node.term} · ${describeLog(currentSource().recording, view.value, node)}`
          : "its log is unknown"}
      </span>
      <ElectionTimer node={node} />
    </div>
  );
}

/** Bar that shrinks until the node starts an election. It keeps its space while there is no timer. */
function ElectionTimer({ node: { id, role, error } }: { readonly node: NodeView }) {
  const track = currentSource().recording.tracks.get(id)!;
  const timer = role === "leader" || error !== null ? null : electionTimerAt(track, view.value.at);
  if (timer === null) return <span class="note election-timer" />;
  const { remainingMs, maxMs } = timer;
  return (
    <span class="note election-timer" role="timer" aria-label={`Election timer of node ${id}`}>
      election timer
      <span class="gauge" aria-hidden="true">
        <span
          class="gauge-level"
          style={{ width: `${Math.min(100, (100 * remainingMs) / maxMs)}%` }}
        />
      </span>
      <span>{(remainingMs / 1000).toFixed(1)} s</span>
    </span>
  );
}

/**
 * Icon with a distinct shape for each role, so that roles can be told apart without relying on
 * color.
 */
function RoleIcon({ state }: { readonly state: string }) {
  return (
    <svg class="role-icon" viewBox="0 0 16 16" aria-hidden="true">
      {state === "silent" ? (
        <path d="M4 4l8 8M12 4l-8 8" />
      ) : (
        <>
          <circle cx="8" cy="8" r="5.5" />
          {state === "leader" ? <circle class="fill" cx="8" cy="8" r="5.5" /> : null}
          {state.endsWith("candidate") ? (
            <path class="fill" d="M8 2.5a5.5 5.5 0 0 1 0 11z" />
          ) : null}
        </>
      )}
    </svg>
  );
}

function NodeControls({ id }: { readonly id: number }) {
  const { nodes, leader } = present.value;
  const node = nodes.find((one) => one.id === id);
  if (node === undefined) return <span class="note">has since been removed</span>;
  return (
    <fieldset class="controls" aria-label={`Controls for node ${id}`}>
      {currentSource().permissions.processes ? <FailureControls node={node} /> : null}
      <button
        type="button"
        disabled={node.error !== null || leader === null || leader.id === id}
        aria-label={`Elect node ${id}`}
        onClick={() => performWithConfirmation({ kind: "transfer", node: id })}
      >
        Elect
      </button>
    </fieldset>
  );
}

/**
 * Buttons that inject failures into a node. Opposite actions, such as Stop and Start, share one
 * button so that the layout does not shift.
 */
function FailureControls({ node: { id, error } }: { readonly node: NodeView }) {
  const hasStopped = error === "stopped";
  const isPaused = error === "paused";
  const { nodes, cutLinks } = present.value;
  const isCutOff = isIsolated(
    id,
    nodes.map((node) => node.id),
    cutLinks,
  );
  const name = `node ${id}`;
  return (
    <>
      <button
        type="button"
        aria-label={`${hasStopped ? "Start" : "Stop"} ${name}`}
        title={
          hasStopped ? undefined : "Stop gracefully; a leader transfers leadership first (SIGTERM)"
        }
        onClick={() => performWithConfirmation({ kind: hasStopped ? "restart" : "stop", node: id })}
      >
        {hasStopped ? "Start" : "Stop"}
      </button>
      <button
        type="button"
        disabled={hasStopped}
        aria-label={`Kill ${name}`}
        title="Simulate a crash (SIGKILL)"
        onClick={() => performWithConfirmation({ kind: "kill", node: id })}
      >
        Kill
      </button>
      <button
        type="button"
        disabled={hasStopped}
        aria-label={`${isPaused ? "Resume" : "Pause"} ${name}`}
        onClick={() => performWithConfirmation({ kind: isPaused ? "resume" : "pause", node: id })}
      >
        {isPaused ? "Resume" : "Pause"}
      </button>
      <button
        type="button"
        aria-label={`${isCutOff ? "Rejoin" : "Isolate"} ${name}`}
        onClick={() =>
          performWithConfirmation(
            isCutOff ? { kind: "heal" } : { kind: "partition", groups: [[id]] },
          )
        }
      >
        {isCutOff ? "Rejoin" : "Isolate"}
      </button>
    </>
  );
}
