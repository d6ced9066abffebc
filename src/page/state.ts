/** Global state of the web UI: the cluster, the displayed time and the current selection. */

import { computed, effect, signal } from "@preact/signals";
import { completeCommand } from "../base/data-flag.ts";
import type { Premise } from "../gateway/control-action.ts";
import { toKey } from "./format.ts";
import { type ClusterView, clusterAt } from "./model/cluster-view.ts";
import { type Leadership, leaderships } from "./model/leaderships.ts";
import { type ClusterSource, type Control, commandFor } from "./model/source.ts";

export const source = signal<ClusterSource | null>(null);
/** Counter that is incremented whenever the recording has new data, to trigger a re-render. */
export const revision = signal(0);
/** The time that the user has selected, or null to follow the present. */
export const chosenTime = signal<number | null>(null);
/** False while playback is paused. */
export const isRunning = signal(true);
/**
 * Log index of the entry whose timeline is shown, or null to follow the newest entry that a
 * majority of nodes has applied.
 */
export const selectedIndex = signal<number | null>(null);
/**
 * The CLI command equivalent to the user's last action, and the error message if that action
 * failed.
 */
export const lastCommand = signal<{
  readonly command: string;
  readonly error: string | null;
} | null>(null);

/**
 * Returns the cluster source, and subscribes the calling component so that it re-renders whenever
 * the recording has new data.
 */
export function currentSource(): ClusterSource {
  revision.value;
  return source.value!;
}

export const clusterFlags = (): readonly string[] => source.value?.clusterFlags ?? [];

export const commandLine = (command: string): string => completeCommand(command, clusterFlags());

/** Completes an example with made-up names, which needs no protection from other clusters. */
export const exampleLine = (command: string): string => [command, ...clusterFlags()].join(" ");

export const viewTime = computed((): number => {
  revision.value;
  return chosenTime.value ?? source.value?.now() ?? 0;
});

/** Length of the time window that the timeline and the charts display. */
export const shownMs = signal(600_000);

export const shownStart = computed((): number => {
  revision.value;
  const { value } = source;
  return value === null ? 0 : Math.max(value.recording.start, value.now() - shownMs.value);
});

const noCluster: ClusterView = { at: 0, nodes: [], leader: null, term: 0, cutLinks: new Set() };

export const view = computed((): ClusterView => {
  revision.value;
  const { value } = source;
  return value === null ? noCluster : clusterAt(value.recording, viewTime.value);
});

/** The cluster's current state, which the controls act on even while an earlier time is shown. */
export const present = computed((): ClusterView => {
  if (chosenTime.value === null) return view.value;
  const { recording, now } = currentSource();
  return clusterAt(recording, now());
});

/** Follows the present again. Only a simulated cluster can stay paused there. */
export function showPresent(): void {
  chosenTime.value = null;
  if (source.value?.simulate === undefined) isRunning.value = true;
  revision.value += 1;
}

/**
 * All periods in the recording during which a node was the leader. The selected time does not
 * affect this list.
 */
export const allLeaderships = computed((): readonly Leadership[] => {
  revision.value;
  return source.value === null ? [] : leaderships(source.value.recording);
});

/**
 * A write that the user just made from the web UI. As soon as the write's log entry appears in the
 * recording, the UI selects that entry.
 */
const ownWrite = signal<{ readonly key: string; readonly after: number } | null>(null);

effect(() => {
  const { value } = ownWrite;
  const index = value === null ? null : currentSource().recording.lastWriteOf(toKey(value.key));
  if (value === null || index === null || index <= value.after) return;
  selectedIndex.value = index;
  ownWrite.value = null;
});

export async function perform(control: Control, premise?: Premise): Promise<void> {
  showPresent();
  if (control.kind === "put" || control.kind === "delete")
    ownWrite.value = { key: control.key, after: Math.max(...view.value.nodes.map((n) => n.last)) };
  const error = (await source.value?.control(control, premise)) ?? null;
  lastCommand.value = { command: commandLine(commandFor(control)), error };
  revision.value += 1;
}
