/**
 * Timeline of a single write: the request, the append, each node's disk write, the commit and the
 * response.
 */
import { progressLimits } from "../../replica/activity-recorder.ts";
import { formatMs, formatNodes, upperFirst } from "../format.ts";
import { majorityOf } from "../model/cluster-view.ts";
import { type Journey, journeyOf } from "../model/journey.ts";
import { columnSize } from "../model/log-window.ts";
import type { Recording } from "../model/recording.ts";
import { currentSource, selectedIndex, view } from "../state.ts";
import { Name } from "./stored-text.tsx";

/**
 * Returns the log index of the entry whose timeline is shown by default. Normally this is the
 * newest `put` that a majority of nodes has applied. Under load, nodes record timings for only a
 * sample of the entries, so the newest sampled entry is chosen instead.
 */
function newestComplete(recording: Recording): number {
  const { nodes, at } = view.value;
  const applied = nodes.map((node) => node.applied).sort((a, b) => b - a);
  const newest = applied[majorityOf(applied.length) - 1] ?? 0;
  if (columnSize(recording, at) > 1 && newest > sampledIndexes)
    return newest - (newest % sampledIndexes);
  for (let index = newest; index > newest - searchedMax && index > 0; index--)
    if (recording.nodes.some(({ entries }) => entries.get(index)?.at(-1)?.operation === "put"))
      return index;
  return newest;
}

const { sampledIndexes } = progressLimits;
const searchedMax = 50;

export function Write() {
  const { recording, writes } = currentSource();
  const index = selectedIndex.value ?? newestComplete(recording);
  const journey = journeyOf(recording, index, { at: view.value.at, writes });
  return (
    <section class="panel write" aria-labelledby="write-title">
      <header>
        <h2 id="write-title">The path of one write</h2>
        <button
          type="button"
          disabled={selectedIndex.value === null}
          onClick={() => {
            selectedIndex.value = null;
          }}
        >
          Follow the latest
        </button>
      </header>
      {journey === null ? <p class="note">{explainMissing(index)}</p> : <Way journey={journey} />}
    </section>
  );
}

function explainMissing(index: number): string {
  const { nodes } = view.value;
  const isKnown = nodes.every(({ isLogRecorded }) => isLogRecorded);
  if (index === 0) return isKnown ? "There are no entries yet." : "No entries were recorded.";
  return isKnown && nodes.every(({ last }) => last < index)
    ? `Entry ${index} does not exist at this time.`
    : `Entry ${index} was not recorded.`;
}

function Way({ journey }: { readonly journey: Journey }) {
  const { index, term, operation, key, write, nodes, start, end } = journey;
  const position = (time: number): string =>
    `${(100 * (time - start)) / Math.max(1, end - start)}%`;
  const since = (time: number | null): string => (time === null ? "–" : formatMs(time - start));
  return (
    <>
      <p class="entry">
        Entry {index}, term {term ?? "?"}: <code>{operation ?? "one of many writes"}</code>{" "}
        {key === null ? null : <Name name={key} />}
      </p>
      <p class="summary">{summary(journey)}</p>
      <Overwritten journey={journey} />
      <table class="way">
        <thead>
          <tr>
            <th scope="col">Node</th>
            <th scope="col" class="time">
              received
            </th>
            <th scope="col" class="time">
              on disk
            </th>
            <th scope="col" class="time">
              committed
            </th>
            <th scope="col" class="track">
              <span class="visually-hidden">Time</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {currentSource().writes.length === 0 ? null : (
            <tr>
              <th scope="row">client</th>
              <td class="time">{write === null ? "–" : "sent"}</td>
              <td />
              <td class="time">{since(write?.answeredAt ?? null)}</td>
              <td class="track">
                {write === null ? null : (
                  <span
                    class="bar waiting"
                    style={{ left: 0, right: `calc(100% - ${position(write.answeredAt ?? end)})` }}
                  />
                )}
              </td>
            </tr>
          )}
          {nodes.map(({ node, isLeader, received, durable, committed }) => (
            <tr key={node} data-leader={isLeader}>
              <th scope="row">
                {node}
                {isLeader ? " leader" : ""}
              </th>
              <td class="time">{since(received)}</td>
              <td class="time">{since(durable)}</td>
              <td class="time">{since(committed)}</td>
              <td class="track">
                {received === null ? null : (
                  <span
                    class="bar disk"
                    title="writing to disk"
                    style={{
                      left: position(received),
                      right: `calc(100% - ${position(durable ?? end)})`,
                    }}
                  />
                )}
                {committed === null ? null : (
                  <span class="mark" title="committed" style={{ left: position(committed) }} />
                )}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </>
  );
}

/** Names the entry that lost its index to the committed entry, if there is one. */
function Overwritten({ journey: { conflicting, quorum } }: { readonly journey: Journey }) {
  if (conflicting === null || quorum.length === 0) return null;
  const { operation, key, term } = conflicting;
  return (
    <p class="error overwritten">
      It replaces <code>{operation}</code> {key === null ? null : <Name name={key} />} from term{" "}
      {term}, which was never committed.
    </p>
  );
}

function summary({ nodes, quorum, write, start, isExact }: Journey): string {
  if (!isExact)
    return `The nodes were too busy to record every step. They always record entries ${sampledIndexes}, ${2 * sampledIndexes} and so on.`;
  const leader = nodes.find(({ isLeader }) => isLeader);
  if (leader?.committed == null)
    return nodes.some(({ committed }) => committed !== null)
      ? "Committed. The leader's steps were not recorded."
      : "Not committed yet: a majority of the nodes must have it on disk.";
  const committed = `Committed after ${formatMs(leader.committed - start)}, when ${formatNodes(quorum)} had it on disk.`;
  if (write?.answeredAt == null) return committed;
  return `${committed} ${upperFirst(`the client received its response after ${formatMs(write.answeredAt - start)}.`)}`;
}
