/** The list of cluster events, newest first. Clicking an event's timestamp pauses at that time. */
import { useRef } from "preact/hooks";
import { formatMs, formatNodes, formatTime, upperFirst } from "../format.ts";
import {
  type Election,
  type ElectionPart,
  explainElection,
  type Leadership,
} from "../model/leaderships.ts";
import { describeCuts } from "../model/link-state.ts";
import type { Recording } from "../model/recording.ts";
import type { ClusterSource } from "../model/source.ts";
import { jumpTo } from "../playback.ts";
import { allLeaderships, currentSource, view } from "../state.ts";

const partNames: Readonly<Record<ElectionPart["name"], string>> = {
  silence: "no message from a leader",
  failed: "failed attempts",
  "pre-vote": "pre-vote",
  votes: "votes",
  commit: "first commit",
};

/**
 * Hook that freezes `value` while the pointer hovers over an element, so that rows do not move
 * under the pointer.
 */
function useFrozenOnHover<Value>(value: Value) {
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
  const { shown, ...handlers } = useFrozenOnHover(events);
  return (
    <section class="panel cluster-events" aria-labelledby="cluster-events-title">
      <header>
        <h2 id="cluster-events-title">Events</h2>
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
      <button type="button" class="moment" title="Jump to this time" onClick={() => jumpTo(at)}>
        {formatTime(at)}
      </button>
      <div>
        {kind === "note" ? <code>{text}</code> : <span class="fact">{text}</span>}
        {election === null ? null : <Reason election={election} />}
      </div>
    </li>
  );
}

/** Explains an election and breaks its duration down into phases. */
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
          : `It campaigned after ${formatMs(silence.ms)} without a message from ${from}. `}
        {losers.length === 0
          ? null
          : `${upperFirst(formatNodes([...new Set(losers.map(({ node }) => node))].sort((a, b) => a - b)))} did not get a majority. `}
        {voters.length === 0 ? null : `Votes: ${formatNodes(voters)}. `}
        {`No writes for ${formatMs(totalMs)}.`}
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

/**
 * One row in the event list: an election with its explanation, a node that stopped responding, cut links, a
 * node's report (such as replaced log entries), or a user action.
 */
type ClusterEventItem = {
  readonly at: number;
  readonly id: string;
  /** Type of event. A `note` is a user action or an injected fault. */
  readonly kind: "election" | "node" | "links" | "report" | "note";
  readonly text: string;
  readonly election: Election | null;
};

/**
 * Codes of the node reports that appear in the event list. All other reports are omitted, either
 * because an election's row already shows the same information or because they do not affect the
 * cluster as a whole.
 */
const shownReports: readonly string[] = [
  "stepped-down",
  "quorum-lost",
  "disk-stalled",
  "transfer-started",
  "transfer-failed",
  "membership-change-started",
  "conflict-truncated",
  "snapshot-installed",
  "log-replaced-by-snapshot",
  "repair-finished",
];

const countMax = 100;

/** Returns the most recent events up to time `at`, newest first. */
function clusterEventsUntil(
  { recording, notes }: Pick<ClusterSource, "recording" | "notes">,
  elected: readonly Leadership[],
  at: number,
): readonly ClusterEventItem[] {
  const found: ClusterEventItem[] = elected.map((winner, position) => {
    const election = explainElection(recording, winner, elected[position - 1] ?? null);
    // Without the winner's own record, the time is only when a follower first heard from it.
    const text =
      election === null
        ? `Node ${winner.node} was leader in term ${winner.term}; the time of its election is not recorded`
        : `Node ${winner.node} became leader in term ${winner.term}`;
    return { at: winner.from, id: `election ${winner.term}`, kind: "election", text, election };
  });
  addNodes(found, recording);
  addLinks(found, recording);
  // Added last, so that an action is listed below an effect that has the same time.
  for (const note of notes) found.push(plain("note", note.at, note.text));
  return found
    .filter((one) => one.at <= at)
    .sort((a, b) => b.at - a.at)
    .slice(0, countMax);
}

const plain = (kind: ClusterEventItem["kind"], at: number, text: string): ClusterEventItem => ({
  at,
  kind,
  text,
  id: `${at} ${text}`,
  election: null,
});

function addLinks(found: ClusterEventItem[], { faults, nodes }: Recording): void {
  const ids = nodes.map(({ id }) => id);
  for (const [position, { at, cutLinks }] of faults.entries()) {
    if (`${cutLinks}` === `${faults[position - 1]?.cutLinks ?? []}`) continue;
    const text = describeCuts(ids, new Set(cutLinks)) ?? "all links are restored";
    found.push(plain("links", at, upperFirst(text)));
  }
}

function addNodes(found: ClusterEventItem[], recording: Recording): void {
  for (const { id, availability, reports } of recording.tracks.values()) {
    for (const [position, { at, error }] of availability.entries()) {
      if (position === 0 && error === null) continue;
      found.push(
        plain(
          "node",
          at,
          `Node ${id} ${error === null ? "responds again" : `is not responding (${error})`}`,
        ),
      );
    }
    for (const { at, code, text } of reports)
      if (shownReports.includes(code)) found.push(plain("report", at, readable(text)));
  }
}

/** Rewrites node names from the log style (`n3`) to the web UI style (`node 3`). */
const readable = (text: string): string =>
  text.replaceAll(/\bn(\d+)\b/g, "node $1").replace(/^node/, "Node");
