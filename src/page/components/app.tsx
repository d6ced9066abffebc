/** The nodes at work: the view "Cluster" of a real cluster, and the whole page of the simulator. */
import type { ComponentChildren } from "preact";
import { type Diagnosis, diagnoseCluster } from "../../client/status/diagnosis.ts";
import type { ClusterView } from "../model/cluster-view.ts";
import { messagesAt, type Recording } from "../model/recording.ts";
import { currentSource, lastCommand, view } from "../state.ts";
import { Charts } from "./charts.tsx";
import { ClusterEvents } from "./cluster-events.tsx";
import { Write } from "./journey-view.tsx";
import { Links } from "./links.tsx";
import { Nodes } from "./nodes.tsx";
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

/** Earlier messages show whether a disk is slow now or was slow once. */
const comparedMs = 5000;

function diagnosisAt(recording: Recording, { at, leader }: ClusterView): Diagnosis {
  const messages = messagesAt(recording, at);
  if (messages.length > 0) return diagnoseCluster(messages, messagesAt(recording, at - comparedMs));
  if (recording.tracks.size === 0)
    return { state: "broken", text: "Waiting for the first answer of a node." };
  if (at < recording.start)
    return { state: "broken", text: "The nodes do not remember this moment any more." };
  // The nodes remember what happened before the page was opened, but not the state of their links and disks.
  return leader === null
    ? { state: "broken", text: "No leader." }
    : { state: "well", text: `Node ${leader.id} leads.` };
}

export function diagnose(cluster: ClusterView): Diagnosis {
  const { recording, problem } = currentSource();
  if (problem === null) return diagnosisAt(recording, cluster);
  return { state: "broken", text: `No news from the cluster: ${problem}.` };
}

const stateNames = { well: "Healthy", degraded: "Degraded", broken: "Unavailable" } as const;

/** Each state has a colour, a shape and a word. */
export function StateBadge({ state }: Pick<Diagnosis, "state">) {
  return (
    <span class="badge" data-state={state}>
      {stateNames[state]}
    </span>
  );
}

/** Who leads, why there is no leader, or which node needs attention. */
function Headline() {
  const { text, state } = diagnose(view.value);
  return (
    <div class="headline" data-state={state}>
      <StateBadge state={state} />
      <h1 aria-live="polite">{text}</h1>
    </div>
  );
}

/** The command line that does the same as the last control. */
function Command() {
  const { value } = lastCommand;
  return (
    <p class="command" aria-live="polite">
      {value === null ? (
        <span class="note">Every control shows its command here.</span>
      ) : (
        <>
          <code>$ {value.command}</code>
          {value.error === null ? null : <strong class="error"> {value.error}</strong>}
        </>
      )}
    </p>
  );
}
