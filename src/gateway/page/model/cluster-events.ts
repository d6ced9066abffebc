/** What happened, as a list for people: elections with their reasons, nodes that stopped, replaced entries, and controls. */
import { type Election, explainElection, type Leadership } from "./leaderships.ts";
import type { Recording } from "./recording.ts";
import type { ClusterSource, Note } from "./source.ts";

export type ClusterEventItem = {
  readonly at: number;
  readonly id: string;
  /** `note`: what was done to the cluster from outside. */
  readonly kind: "election" | "node" | "report" | "note";
  readonly text: string;
  readonly election: Election | null;
};

/** Other reports are part of an election, or only concern the operator of one node. */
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

/** The newest first. */
export function clusterEventsUntil(
  { recording, notes }: Pick<ClusterSource, "recording" | "notes">,
  elected: readonly Leadership[],
  at: number,
): readonly ClusterEventItem[] {
  const found: ClusterEventItem[] = elected.map((winner, position) => {
    const election = explainElection(recording, winner, elected[position - 1] ?? null);
    const text = `Node ${winner.node} leads term ${winner.term}`;
    return { at: winner.from, id: `election ${winner.term}`, kind: "election", text, election };
  });
  for (const note of notes) found.push(plain("note", note.at, note.text));
  addNodes(found, recording, notes);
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

/** A node whose process was stopped or started by a control reacts within this time. */
const reactionMsMax = 5000;

function addNodes(found: ClusterEventItem[], recording: Recording, notes: readonly Note[]): void {
  for (const { id, availability, reports } of recording.tracks.values()) {
    for (const [position, { at, error }] of availability.entries()) {
      if (position === 0 && error === null) continue;
      const isReaction = ({ node, at: time }: Note) =>
        node === id && at >= time && at - time < reactionMsMax;
      if (notes.some(isReaction)) continue;
      found.push(
        plain(
          "node",
          at,
          `Node ${id} ${error === null ? "responds again" : `does not respond (${error})`}`,
        ),
      );
    }
    for (const { at, code, text } of reports)
      if (shownReports.includes(code)) found.push(plain("report", at, readable(text)));
  }
}

/** Logs say `n3`, the page says `node 3`. */
export const readable = (text: string): string =>
  text.replaceAll(/\bn(\d+)\b/g, "node $1").replace(/^node/, "Node");
