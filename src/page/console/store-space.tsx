/** Shows how much of its quota the store uses, and what to do if the store is nearly full. */
import { formatBytes } from "../../base/byte-size.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { formatSpaceAdvice } from "../../diagnostics/diagnosis.ts";
import { statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import {
  type ClusterSpace,
  clusterSpace,
  formatLargest,
  formatTotal,
  formatUsage,
} from "../../diagnostics/reports/cluster-space.ts";
import { listParts } from "../../diagnostics/reports/store-parts.ts";
import { remedyOf, type TopUser } from "../../machine/shared-limits.ts";
import { Name, WithCommands } from "../components/stored-text.tsx";
import { formatCount, formatNodes, toKey } from "../format.ts";
import { messagesAt } from "../model/recording.ts";
import { currentSource } from "../state.ts";
import { Link } from "./controls.tsx";
import { Remedy } from "./limits-view.tsx";
import { routeTo } from "./route.ts";

/** The "Store" panel of the "Operation" view. */
export function StoreSpace({ statuses }: { readonly statuses: readonly NodeStatus[] }) {
  const space = clusterSpace(statuses);
  return (
    <section class="panel store-space" aria-labelledby="space-title">
      <header>
        <h2 id="space-title">Store</h2>
      </header>
      {space === null ? (
        <p class="note">No node has reported its size.</p>
      ) : (
        <>
          <p class="figure">{formatTotal(space)}</p>
          <Parts space={space} />
          {space.top === undefined ? null : <Largest top={space.top} />}
          {remedyOf(space.top) === null ? null : (
            <p>
              <Remedy top={space.top} />
            </p>
          )}
          <p class="note">
            {space.limitedBy.length === 0
              ? ""
              : `The quota is set by the ${space.resource} of ${formatNodes(space.limitedBy)}. `}
            <WithCommands text={formatSpaceAdvice(space)} />
          </p>
        </>
      )}
    </section>
  );
}

/** A bar with one segment for each part of the store's size, and the bar's legend. */
function Parts({ space }: { readonly space: ClusterSpace }) {
  const parts = listParts(space, formatCount);
  const keptBytes = space.parts.data + space.parts.overhead;
  const wholeBytes = Math.max(1, space.quotaBytes, space.totalBytes);
  return (
    <div class="store-parts" data-is-high={space.isNearlyFull}>
      <span class="meter" aria-hidden="true">
        {parts.map(({ part, bytes }) =>
          bytes === 0 ? null : (
            <span key={part} data-part={part} style={{ width: `${(100 * bytes) / wholeBytes}%` }} />
          ),
        )}
      </span>
      {parts.length === 1 ? null : (
        <ul>
          {parts.map(({ part, label, bytes, isEvictable, details }) => (
            <li key={part} data-part={part}>
              <span>
                {label}
                {isEvictable ? <span class="note"> (evictable)</span> : null}
              </span>
              <span>{formatBytes(bytes)}</span>
              {details === null ? null : <span class="note">{details}</span>}
            </li>
          ))}
        </ul>
      )}
      {keptBytes === space.totalBytes ? null : (
        <p>
          Evictable data gives way to other writes. Only the other {formatBytes(keptBytes)} can fill
          the store or cause a warning.
        </p>
      )}
    </div>
  );
}

/** Names the largest consumer of space, with a link if it is a queue. */
function Largest({ top }: { readonly top: TopUser }) {
  const { name, used, remedy } = top;
  // Only a queue has a remedy, and the remedy's command has the queue's exact name. The label has
  // the form `queue "NAME" [CONTENT]` (see store/facts/limit-uses.ts).
  const queue = remedy?.find((part) => typeof part !== "string")?.args[0];
  const content = /^queue "(?:\\.|[^"\\])*" \[(.*)\]$/.exec(name)?.[1];
  if (queue === undefined)
    return (
      <p>
        <WithCommands text={formatLargest({ top }).trimEnd()} />
      </p>
    );
  return (
    <p>
      The queue{" "}
      <Link to={routeTo({ view: "queues", queue: toKey(queue) })}>
        <Name name={toKey(queue)} />
      </Link>{" "}
      uses {formatBytes(used)}
      {content === undefined ? "" : `: ${content}`}.
    </p>
  );
}

/** Banner for the views of the store's data. Renders nothing unless the store is nearly full. */
export function FullStoreNotice() {
  const { recording, now } = currentSource();
  const statuses = messagesAt(recording, now()).flatMap((message) => statusOf(message) ?? []);
  const space = clusterSpace(statuses);
  if (space === null || !space.isNearlyFull || !space.isEnforced) return null;
  return (
    <p class="notice trouble" data-state="degraded" role="status">
      The store uses {formatUsage(space)}. A full store rejects new keys and jobs.{" "}
      <Link to={routeTo({ view: "operation" })}>See how to free space</Link>
    </p>
  );
}
