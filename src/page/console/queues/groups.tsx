/**
 * Table of the job groups that have the largest backlogs in a queue. It includes buttons to pause
 * and resume each group.
 */
import { formatBytes } from "../../../base/byte-size.ts";
import { keysOfQueue } from "../../../library/queue/jobs.ts";
import { pause, resume } from "../../../library/queue/pauses.ts";
import type { QueueSummary } from "../../../library/queue/queue-admin.ts";
import { type GroupInfo, listGroups } from "../../../library/queue/queue-groups.ts";
import { Name } from "../../components/stored-text.tsx";
import { formatNumber, toKey, upperFirst } from "../../format.ts";
import { useLoaded } from "../../loading.ts";
import { Link, useAction } from "../controls.tsx";
import { route } from "../route.ts";
import { canChange, FullLabel, PauseLabel, readingCalls, writingCalls } from "./queue-access.tsx";

const groupsMax = 10;
const columns = ["waiting", "delayed", "running", "failed"] as const;

export function Groups({
  queue,
  summary,
}: {
  readonly queue: string;
  readonly summary: QueueSummary;
}) {
  const loaded = useLoaded(
    (read) => listGroups(readingCalls(read).root, keysOfQueue(queue), { limit: groupsMax + 1 }),
    [],
  );
  const groups = loaded.value ?? [];
  if (groups.length === 0) return null;
  return (
    <section class="panel jobs" aria-label="Groups">
      <header>
        <h2>Groups</h2>
        <span class="note">
          {groups.length > groupsMax
            ? `the ${groupsMax} largest backlogs`
            : "largest backlog first"}
        </span>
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
          {groups.slice(0, groupsMax).map((info) => (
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
  const { group, isPaused } = info;
  const toggle = () =>
    run(async () => {
      await (isPaused ? resume : pause)(writingCalls(), keysOfQueue(queue), { group });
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
