/**
 * Helpers shared by the components of the "Queues" view: labels, and access to the library's
 * `QueueAdmin`, which the `client queue` command also uses.
 */

import { encodeUtf8 } from "../../../base/bytes.ts";
import type { Committed } from "../../../connection/connection.ts";
import type { Requests } from "../../../library/calls.ts";
import { fullGroupError, fullGroupOf } from "../../../library/errors.ts";
import { type KeyCalls, keyCallsOf } from "../../../library/key-calls.ts";
import {
  type ExplainedQueue,
  type GroupInfo,
  type PauseState,
  QueueAdmin,
  type QueueSummary,
} from "../../../library/queue/queue-admin.ts";
import { fullnessOf, labelOfQueue } from "../../../library/queue/queue-texts.ts";
import type { ReadOperation } from "../../../operations/command.ts";
import { queuePrefixOf } from "../../../operations/queues/names-in-keys.ts";
import type { Subject } from "../../components/subject.tsx";
import { formatDateTime, formatSpan, toKey } from "../../format.ts";
import { CountHistory } from "../../model/count-history.ts";
import type { Read } from "../../model/reader.ts";
import { clusterFlags } from "../../state.ts";
import { canWrite, liveCluster } from "../store.ts";

export function readingCalls(read: Read): KeyCalls {
  const request: Requests["read"] & Requests["send"] = async (operation: unknown) =>
    ({ kind: "committed", reply: await read(operation as ReadOperation) }) as Committed;
  return keyCallsOf({ read: request, send: request }, liveCluster());
}

/** Returns a `QueueAdmin` that can only read, for use in `useLoaded`. */
export const readerOf = (read: Read, queue: string): QueueAdmin =>
  new QueueAdmin(readingCalls(read), queue);

export const adminOf = (queue: string): QueueAdmin =>
  new QueueAdmin(keyCallsOf(liveCluster().requests), queue);

/** Replaces the library's names of the group limits with their labels in the form. */
const withLimitLabels = (text: string): string =>
  text
    .replaceAll("`waitingPerGroup`", "“Waiting per group”")
    .replaceAll("`bytesPerGroup`", "“MiB per group”");

/** Returns a rejection handler that explains why a job did not fit in its group or in the store. */
export const explainRejection =
  (queue: string) =>
  async (error: unknown): Promise<never> => {
    const admin = adminOf(queue);
    const full = fullGroupOf(error);
    if (full !== undefined)
      throw fullGroupError(withLimitLabels(await admin.explainFullGroup(full)));
    await admin.explainFullStore(error, clusterFlags);
    throw error;
  };

export const subjectOfQueue = (queue: string): Subject => ({ label: "queue", name: toKey(queue) });

export const canChange = (queue: string): boolean => canWrite(toKey(queuePrefixOf(queue)));

const histories = new WeakMap<object, CountHistory>();

/** Returns the history of job counts, which is kept until the user signs out. */
export function countHistory(): CountHistory {
  if (!histories.has(liveCluster())) histories.set(liveCluster(), new CountHistory());
  return histories.get(liveCluster())!;
}

export async function readSummary(read: Read, queue: string): Promise<ExplainedQueue> {
  const summary = await readerOf(read, queue).summary();
  countHistory().add(queue, { ...summary, at: Date.now() });
  return summary;
}

/** Pauses a queue or one of its groups if `shown` has no pause, and otherwise ends that pause. */
export async function togglePause(
  queue: string,
  shown: PauseState & { readonly group?: string },
): Promise<void> {
  const admin = adminOf(queue);
  const { group } = shown;
  const current = await admin.pauseState(group);
  if (current.isPaused && (!shown.isPaused || current.pausedUntil !== shown.pausedUntil))
    throw new Error("another client has just set a pause, which is now shown");
  const selector = group === undefined ? {} : { group };
  await (shown.isPaused ? admin.resume(selector) : admin.pause(selector));
}

export const jsonBytes = (value: unknown): Uint8Array => encodeUtf8(JSON.stringify(value) ?? "");

/** Displays a timestamp relative to now, such as `5 min ago` or `in 3 days`. */
export function Moment({ at }: { readonly at: number }) {
  const ms = at - Date.now();
  return (
    <time title={formatDateTime(at)}>
      {ms >= 1000 ? `in ${formatSpan(ms)}` : `${formatSpan(Math.max(0, -ms))} ago`}
    </time>
  );
}

/** Label for a paused queue or group, with the time left. Renders nothing if there is no pause. */
export function PauseLabel(props: { readonly pause: PauseState }) {
  const { isPaused, pausedUntil } = props.pause;
  if (!isPaused) return null;
  if (pausedUntil === undefined) return <span class="queue-label">paused</span>;
  return (
    <span class="queue-label" title={`Until ${formatDateTime(pausedUntil)}`}>
      paused, {formatSpan(Math.max(0, pausedUntil - Date.now()))} left
    </span>
  );
}

/** Label for a group that is at or near one of its limits. Renders nothing for other groups. */
export function FullLabel(props: { readonly info: GroupInfo; readonly summary: QueueSummary }) {
  const fullness = fullnessOf(props.info, props.summary.limits ?? {});
  return fullness === undefined ? null : (
    <span class="queue-label" title={withLimitLabels(fullness.limit)}>
      {fullness.label}
    </span>
  );
}

/**
 * Label that explains why a queue is not starting jobs. Renders nothing if the queue is not
 * blocked.
 */
export function QueueLabel({ summary }: { readonly summary: ExplainedQueue }) {
  if (summary.isPaused) return <PauseLabel pause={summary} />;
  const label = labelOfQueue(summary);
  return label === undefined ? null : <span class="queue-label">{label}</span>;
}
