/** What happened, the newest first. Each line leads to its moment. */
import { useRef } from "preact/hooks";
import { formatMs, formatNodes, formatTime } from "../format.ts";
import { type ClusterEventItem, clusterEventsUntil } from "../model/cluster-events.ts";
import type { Election, ElectionPart } from "../model/leaderships.ts";
import { allLeaderships, chosenTime, currentSource, view } from "../state.ts";

const partNames: Readonly<Record<ElectionPart["name"], string>> = {
  silence: "no leader heard",
  failed: "failed attempts",
  "pre-vote": "pre-vote",
  votes: "votes",
  commit: "first commit",
};

/** While the pointer is over the list, no line moves. */
function useStill<Value>(value: Value) {
  const shown = useRef(value);
  const isHeld = useRef(false);
  if (!isHeld.current) shown.current = value;
  const hold = (held: boolean) => () => {
    isHeld.current = held;
  };
  return { shown: shown.current, onPointerEnter: hold(true), onPointerLeave: hold(false) };
}

export function ClusterEvents() {
  const events = clusterEventsUntil(currentSource(), allLeaderships.value, view.value.at);
  const { shown, ...handlers } = useStill(events);
  return (
    <section class="panel cluster-events" aria-labelledby="cluster-events-title">
      <header>
        <h2 id="cluster-events-title">What happened</h2>
      </header>
      {shown.length === 0 ? <p class="note">Nothing yet.</p> : null}
      <ol {...handlers}>
        {shown.map((event) => (
          <Line key={event.id} event={event} />
        ))}
      </ol>
    </section>
  );
}

function Line({ event: { at, kind, text, election } }: { readonly event: ClusterEventItem }) {
  return (
    <li data-kind={kind}>
      <button
        type="button"
        class="moment"
        title="Show this moment"
        onClick={() => {
          chosenTime.value = at;
        }}
      >
        {formatTime(at)}
      </button>
      <div>
        {kind === "note" ? <code>{text}</code> : <span class="fact">{text}</span>}
        {election === null ? null : <Reason election={election} />}
      </div>
    </li>
  );
}

/** Why an election took as long as it did. */
function Reason({ election }: { readonly election: Election }) {
  const { parts, totalMs, voters, losers, previous, isTransfer, winner } = election;
  const silence = parts.find(({ name }) => name === "silence");
  const from =
    previous === null || previous.node === winner.node ? "a leader" : `node ${previous.node}`;
  return (
    <div class="reason">
      <p>
        {isTransfer && previous !== null
          ? `Node ${previous.node} transferred its leadership. `
          : null}
        {silence === undefined || isTransfer
          ? null
          : `Its election timeout ended after ${formatMs(silence.ms)} without a message from ${from}. `}
        {losers.length === 0
          ? null
          : `${losers.map(({ node }) => `Node ${node}`).join(" and ")} did not get a majority. `}
        {`Votes: ${formatNodes(voters)}. No writes for ${formatMs(totalMs)}.`}
      </p>
      <div class="parts" role="img" aria-label={parts.map(describePart).join(", ")}>
        {parts.map((part) => (
          <span
            key={part.name}
            data-part={part.name}
            title={describePart(part)}
            style={{ flexGrow: part.ms / totalMs }}
          />
        ))}
      </div>
      <ul class="part-names" aria-hidden="true">
        {parts.map((part) => (
          <li key={`${winner.term} ${part.name}`} data-part={part.name}>
            {describePart(part)}
          </li>
        ))}
      </ul>
    </div>
  );
}

const describePart = ({ name, ms }: ElectionPart): string => `${partNames[name]} ${formatMs(ms)}`;
