/** The page without its source: the same for a real cluster and for the simulator. */
import type { ComponentChildren } from "preact";
import { type Diagnosis, diagnoseCluster } from "../../client/diagnosis.ts";
import type { ClusterView } from "../model/cluster-view.ts";
import { messagesAt, type Recording } from "../model/recording.ts";
import { currentSource, lastCommand, perform, view } from "../state.ts";
import { Charts } from "./charts.tsx";
import { ClusterEvents } from "./cluster-events.tsx";
import { Write } from "./journey.tsx";
import { Keys } from "./keys.tsx";
import { Links } from "./links.tsx";
import { Locks } from "./locks.tsx";
import { Nodes } from "./nodes.tsx";
import { TimeBar } from "./time-bar.tsx";

export function App(props: {
  readonly title: ComponentChildren;
  readonly settings?: ComponentChildren;
}) {
  const { permissions } = currentSource();
  return (
    <>
      <header class="top">
        <p class="title">
          <strong>rusty-boat</strong> {props.title}
        </p>
        <Headline />
        <div class="settings">
          {permissions.processes ? <KillLeader /> : null}
          {props.settings}
        </div>
        {permissions.writes ? <Command /> : null}
      </header>
      <main>
        <Nodes />
        <div class="column">
          <ClusterEvents />
          <Charts />
        </div>
        <div class="column">
          <Write />
          <Keys />
        </div>
        <div class="column">
          <Links />
          <Locks />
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

/** Who leads, why there is no leader, or which node needs attention. */
function Headline() {
  const { recording, problem } = currentSource();
  const { text, state } = diagnosisAt(recording, view.value);
  return (
    <h1 data-state={problem === null ? state : "broken"} aria-live="polite">
      {problem === null ? text : `No news from the cluster: ${problem}.`}
    </h1>
  );
}

function KillLeader() {
  const { leader } = view.value;
  return (
    <button
      type="button"
      class="primary"
      disabled={leader === null}
      onClick={() => leader !== null && perform({ kind: "kill", node: leader.id })}
    >
      Kill the leader
    </button>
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
