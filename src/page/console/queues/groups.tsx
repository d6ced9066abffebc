/**
 * Table of the job groups that have the largest backlogs in a queue, and of its paused groups. It
 * includes buttons to pause and resume each group.
 */

import { formatBytes } from "../../../base/byte-size.ts";
import type { GroupInfo, QueueSummary } from "../../../library/queue/queue-admin.ts";
import { Name } from "../../components/stored-text.tsx";
import { formatNumber, toKey, upperFirst } from "../../format.ts";
import { useLoaded } from "../../loading.ts";
import type { Read } from "../../model/reader.ts";
import { Link, useAction } from "../controls.tsx";
import { route } from "../route.ts";
import { canChange, FullLabel, PauseLabel, readerOf, togglePause } from "./queue-access.tsx";

const groupsMax = 10;
const pausedGroupsMax = 100;
const columns = ["waiting", "delayed", "running", "failed"] as const;

type GroupList = { readonly groups: readonly GroupInfo[]; readonly note: string };

async function readGroups(read: Read, queue: string): Promise<GroupList> {
  const admin = readerOf(read, queue);
  const [listed, pauses] = await Promise.all([
    admin.groups({ limit: groupsMax + 1 }),
    admin.pausedGroups(pausedGroupsMax),
  ]);
  if (listed.length <= groupsMax) return { groups: listed, note: "largest backlog first" };
  const largest = listed.slice(0, groupsMax);
  const others = pauses.names.filter((group) => !largest.some((info) => info.group === group));
  const paused = await Promise.all(others.map((group) => admin.group(group)));
  const which = pauses.hasMore ? `the first ${pausedGroupsMax}` : "all";
  return {
    groups: [...largest, ...paused],
    note: `the ${groupsMax} largest backlogs${paused.length === 0 ? "" : `, and ${which} paused groups`}`,
  };
}

export function Groups({
  queue,
  summary,
}: {
  readonly queue: string;
  readonly summary: QueueSummary;
}) {
  const loaded = useLoaded((read) => readGroups(read, queue), []);
  const { groups = [], note } = loaded.value ?? {};
  if (groups.length === 0) return null;
  return (
    <section class="panel jobs" aria-label="Groups">
      <header>
        <h2>Groups</h2>
        <span class="note">{note}</span>
      </header>
      <table class="grid queue-table group-table">
        <thead>
          <tr>
            <th scope="col">Group</th>
            {columns.map((state) => (
              <th key={state} scope="col">
                {upperFirst(state)}
              </th>
            ))}
            <th scope="col">Size</th>
            <td />
          </tr>
        </thead>
        <tbody>
          {groups.map((info) => (
            <tr key={info.group}>
              <th scope="row">
                <Link to={{ ...route.value, group: toKey(info.group), name: "" }}>
                  <Name name={toKey(info.group)} />
                </Link>{" "}
                <PauseLabel pause={info} /> <FullLabel info={info} summary={summary} />
              </th>
              {columns.map((state) => (
                <td key={state}>{formatNumber(info[state])}</td>
              ))}
              <td>{info.bytes === undefined ? "–" : formatBytes(info.bytes)}</td>
              <td>
                <GroupPause queue={queue} info={info} />
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

export function GroupPause({ queue, info }: { readonly queue: string; readonly info: GroupInfo }) {
  const { isBusy, run } = useAction();
  const { isPaused } = info;
  const toggle = () =>
    run(async () => {
      await togglePause(queue, info);
      return isPaused
        ? "The group was resumed."
        : "The group is paused. Its running jobs are allowed to finish.";
    });
  return canChange(queue) ? (
    <button type="button" disabled={isBusy} onClick={toggle}>
      {isPaused ? "Resume group" : "Pause group"}
    </button>
  ) : null;
}
