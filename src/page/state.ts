/** What the page shows now: the cluster, the time, and what is selected. */
import { computed, effect, signal } from "@preact/signals";
import { toKey } from "./format.ts";
import { type ClusterView, clusterAt } from "./model/cluster-view.ts";
import { type Leadership, leaderships } from "./model/leaderships.ts";
import { type ClusterSource, type Control, commandFor } from "./model/source.ts";

export const source = signal<ClusterSource | null>(null);
/** Increases when the recording has something new. */
export const revision = signal(0);
/** The time that the user has chosen; null: the present. */
export const chosenTime = signal<number | null>(null);
/** Log index of the entry whose way is shown; null: the newest entry that is applied on all nodes. */
export const selectedIndex = signal<number | null>(null);
/** The command line that does the same as the last control, or why the control failed. */
export const lastCommand = signal<{
  readonly command: string;
  readonly error: string | null;
} | null>(null);

/** A component that calls this is rendered again when the recording has something new. */
export function currentSource(): ClusterSource {
  revision.value;
  return source.value!;
}

export const viewTime = computed((): number => {
  revision.value;
  return chosenTime.value ?? source.value?.now() ?? 0;
});

/** How much of the recording the time bar and the charts show. */
export const shownMs = signal(600_000);

export const shownStart = computed((): number => {
  revision.value;
  const { value } = source;
  return value === null ? 0 : Math.max(value.recording.start, value.now() - shownMs.value);
});

const noCluster: ClusterView = { at: 0, nodes: [], leader: null, term: 0 };

export const view = computed((): ClusterView => {
  revision.value;
  const { value } = source;
  return value === null ? noCluster : clusterAt(value.recording, viewTime.value);
});

/** Of the whole recording. */
export const allLeaderships = computed((): readonly Leadership[] => {
  revision.value;
  return source.value === null ? [] : leaderships(source.value.recording);
});

/** A write of this page, whose entry is selected as soon as it is known. */
const ownWrite = signal<{ readonly key: string; readonly after: number } | null>(null);

effect(() => {
  const { value } = ownWrite;
  const index = value === null ? null : currentSource().recording.lastWriteOf(toKey(value.key));
  if (value === null || index === null || index <= value.after) return;
  selectedIndex.value = index;
  ownWrite.value = null;
});

export async function perform(control: Control): Promise<void> {
  chosenTime.value = null;
  if (control.kind === "put" || control.kind === "delete")
    ownWrite.value = { key: control.key, after: Math.max(...view.value.nodes.map((n) => n.last)) };
  const error = (await source.value?.control(control)) ?? null;
  lastCommand.value = { command: commandFor(control), error };
  revision.value += 1;
}
