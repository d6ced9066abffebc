/**
 * The "Operation" view, which shows cluster members, remaining capacity, the last backup and named
 * keys.
 */
import { formatAddress } from "../../base/address.ts";
import { formatBytes } from "../../base/byte-size.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { mostUpToDate } from "../../client/status/node-status.ts";
import { clusterLevel, formatLevelNote } from "../../diagnostics/cluster-level.ts";
import { uptimeMs } from "../../diagnostics/diagnosis.ts";
import { type FeedMessage, statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import { storeSizeOf } from "../../diagnostics/reports/store-parts.ts";
import { isNearLimit } from "../../machine/shared-limits.ts";
import { WithCommands } from "../components/stored-text.tsx";
import { formatCount, formatNumber, formatSpan } from "../format.ts";
import { messagesAt } from "../model/recording.ts";
import { commandLine, currentSource, exampleLine } from "../state.ts";
import { columnHeader } from "./controls.tsx";
import { Limits, Meter, Sizes } from "./limits-view.tsx";
import { NamedKeys, OwnKey } from "./named-keys-view.tsx";
import { liveCluster } from "./store.ts";
import { StoreSpace } from "./store-space.tsx";

export function OperationView() {
  return (
    <main class="operation-view">
      <Nodes />
      <Sizes />
      {liveCluster().permissions.members ? <NamedKeys /> : <OwnKey />}
    </main>
  );
}

function Nodes() {
  const { recording, now } = currentSource();
  const messages = messagesAt(recording, now());
  const statuses = messages.flatMap((message) => statusOf(message) ?? []);
  return (
    <>
      <Members messages={messages} statuses={statuses} />
      <StoreSpace statuses={statuses} />
      <LastBackup messages={messages} statuses={statuses} />
      <Limits statuses={statuses} />
    </>
  );
}

type Reports = {
  readonly messages: readonly FeedMessage[];
  readonly statuses: readonly NodeStatus[];
};

function Members({ messages, statuses }: Reports) {
  const newest = mostUpToDate(statuses);
  const { voters = [], outgoing = [], learners = [] } = newest?.members ?? {};
  const members = [...new Set([...voters, ...outgoing, ...learners])].sort((a, b) => a - b);
  const ids = members.length > 0 ? members : messages.flatMap(({ node }) => node ?? []);
  const level = clusterLevel(statuses);
  return (
    <section class="panel members" aria-labelledby="members-title">
      <header>
        <h2 id="members-title">Members</h2>
        {level === null ? null : (
          <span class="note">
            <WithCommands text={formatLevelNote(level) ?? `The feature level is ${level.level}.`} />
          </span>
        )}
      </header>
      {ids.length === 0 ? <p class="note">No node has responded yet.</p> : null}
      <table class="grid cards">
        <thead>
          <tr>
            {[
              "Node",
              "Address",
              "Release",
              "Running for",
              "Log",
              "Memory capacity",
              "Disk capacity",
            ].map(columnHeader)}
          </tr>
        </thead>
        <tbody>
          {ids.map((id) => {
            const message = messages.find(({ node }) => node === id);
            const status = statuses.find((one) => one.id === id);
            const address = newest?.addresses.find((one) => one.id === id)?.address;
            const role = learners.includes(id) ? "learner" : status?.role;
            return (
              <tr key={id} data-state={status === undefined ? "silent" : status.role}>
                <th scope="row">
                  Node {id} <span class="role">{status === undefined ? "down" : role}</span>
                </th>
                <td data-title="Address">
                  <code>{address === undefined ? message?.address : formatAddress(address)}</code>
                </td>
                {status === undefined || message === undefined ? (
                  <td colSpan={5} class="error">
                    It is not responding{message?.error == null ? "" : ` (${message.error})`}.{" "}
                    <code>{commandLine("rusty-boat cluster doctor")}</code> explains what to do.
                  </td>
                ) : (
                  <MemberCells message={message} status={status} commit={newest?.commit ?? 0} />
                )}
              </tr>
            );
          })}
        </tbody>
      </table>
      <p class="note">
        Capacity is the largest store that a node can hold in addition to its log and snapshots. The
        quota is set by the node with the least memory and by the disks of a majority.
      </p>
    </section>
  );
}

/**
 * A node is shown as lagging only if it is at least this many entries behind. Node statuses are
 * sampled at different times, so small differences are meaningless.
 */
const lagEntriesMin = 100;

function MemberCells(props: {
  readonly message: FeedMessage;
  readonly status: NodeStatus;
  readonly commit: number;
}) {
  const { release, applied, space } = props.status;
  const lag = props.commit - applied;
  const { memoryBytes = 0, diskBytes = 0 } = space?.capacity ?? {};
  const totalBytes = space === null ? 0 : storeSizeOf(props.status, space).totalBytes;
  const room = (bytes: number, isLowerBound: boolean) =>
    space === null ? (
      <span class="note">not reported</span>
    ) : isLowerBound ? (
      <span class="note">at least {formatBytes(bytes)}</span>
    ) : (
      <>
        <Meter
          used={totalBytes}
          of={bytes}
          warns={isNearLimit({ used: space.usedBytes, max: bytes })}
        />
        {formatBytes(totalBytes)} <span class="note">of {formatBytes(bytes)}</span>
      </>
    );
  return (
    <>
      <td data-title="Release">{release}</td>
      <td data-title="Running for">{formatSpan(uptimeMs(props.message))}</td>
      <td data-title="Log">
        {lag < lagEntriesMin ? "up to date" : `${formatNumber(lag)} entries behind`}
      </td>
      <td data-title="Memory capacity">{room(memoryBytes, false)}</td>
      {/* A node never reports more disk capacity than memory capacity, so the actual disk capacity may be higher. */}
      <td data-title="Disk capacity">{room(diskBytes, diskBytes >= memoryBytes)}</td>
    </>
  );
}

/**
 * Panel that shows the most recent backup. `cluster backup` reports each backup to the nodes, and a
 * node forgets these reports when it restarts (see replica/backup-server.ts).
 */
function LastBackup({ messages, statuses }: Reports) {
  const [last] = statuses.flatMap(({ backup }) => backup ?? []).sort((a, b) => a.ageMs - b.ageMs);
  const later = Math.max(
    0,
    ...statuses.map(({ revision }) => (revision ?? 0) - (last?.revision ?? 0)),
  );
  return (
    <section class="panel backup" aria-labelledby="backup-title">
      <header>
        <h2 id="backup-title">Last backup</h2>
      </header>
      {last === undefined ? (
        <>
          <p class="figure">Unknown</p>
          <p>
            {statuses.length === 0
              ? "No node is responding."
              : `No backup has reported to these nodes in the ${formatSpan(Math.max(...messages.map(uptimeMs)))} since they started.`}{" "}
            Create one with <code>{exampleLine("rusty-boat cluster backup FOLDER")}</code>.
          </p>
        </>
      ) : (
        <>
          <p class="figure">{formatSpan(last.ageMs)} old</p>
          <p>
            It contains revision {formatNumber(last.revision)}.{" "}
            {later === 0
              ? "No keys have changed since."
              : `The store is ${formatCount(later, "revision")} ahead.`}
          </p>
        </>
      )}
      <p class="note">
        A backup reports to the nodes what it has stored. A node forgets this when it restarts, and
        does not check the files.
      </p>
    </section>
  );
}
