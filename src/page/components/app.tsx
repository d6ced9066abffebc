/**
 * Dashboard that shows the nodes and their activity. It is the "Cluster" view for a real cluster,
 * and the entire UI for the simulator.
 */
import type { ComponentChildren } from "preact";
import type { Diagnosis } from "../../diagnostics/diagnosis.ts";
import type { ClusterView } from "../model/cluster-view.ts";
import { type Health, healthAt } from "../model/health.ts";
import { chosenTime, currentSource, lastCommand, view } from "../state.ts";
import { Charts } from "./charts.tsx";
import { ClusterEvents } from "./cluster-events.tsx";
import { Write } from "./journey-view.tsx";
import { Links } from "./links.tsx";
import { Nodes } from "./nodes.tsx";
import { WithCommands } from "./stored-text.tsx";
import { TimeBar } from "./time-bar.tsx";

export function App(props: {
  readonly title?: ComponentChildren;
  readonly settings?: ComponentChildren;
  readonly keys: ComponentChildren;
  readonly locks?: ComponentChildren;
}) {
  const { permissions } = currentSource();
  return (
    <>
      <header class="top">
        {props.title === undefined ? null : (
          <p class="title">
            <strong>rusty-boat</strong> {props.title}
          </p>
        )}
        <Headline />
        {props.settings === undefined ? null : <div class="settings">{props.settings}</div>}
        {permissions.members ? <Command /> : null}
      </header>
      <main>
        <Nodes />
        <div class="column">
          <ClusterEvents />
          {props.locks}
        </div>
        <div class="column">
          <Write />
          <Charts />
        </div>
        <div class="column">
          <Links />
          {props.keys}
        </div>
      </main>
      <TimeBar />
    </>
  );
}

/** Diagnoses the cluster's present state. */
export function diagnose(cluster: ClusterView): Diagnosis {
  const { recording, problem } = currentSource();
  if (problem !== null)
    return { state: "broken", text: `No updates from the cluster: ${problem}.` };
  if (recording.tracks.size === 0)
    return { state: "broken", text: "Waiting for the first response from a node." };
  const { state, text } = healthAt(recording, cluster);
  if (state === "unknown") return { state: "broken", text: "No updates from the cluster." };
  return { state, text };
}

const stateNames = {
  well: "Healthy",
  degraded: "Degraded",
  broken: "Unavailable",
  unknown: "Not recorded",
} as const;

/** Badge for the cluster's health. Each state has its own color, shape and label. */
export function StateBadge({ state }: Pick<Health, "state">) {
  return (
    <span class="badge" data-state={state}>
      {stateNames[state]}
    </span>
  );
}

/**
 * Heading that names the leader, explains why there is no leader, or points to a node that needs
 * attention.
 */
function Headline() {
  const { text, state } =
    chosenTime.value === null
      ? diagnose(view.value)
      : healthAt(currentSource().recording, view.value);
  return (
    <div class="headline" data-state={state}>
      <StateBadge state={state} />
      <h1 aria-live="polite">
        <WithCommands text={text} />
      </h1>
    </div>
  );
}

/** Shows the CLI command that is equivalent to the user's most recent action. */
function Command() {
  const { value } = lastCommand;
  return (
    <p class="command" aria-live="polite">
      {value === null ? (
        <span class="note">The equivalent command for each control appears here.</span>
      ) : (
        <>
          <code>$ {value.command}</code>
          {value.error === null ? null : <strong class="error"> {value.error}</strong>}
        </>
      )}
    </p>
  );
}
