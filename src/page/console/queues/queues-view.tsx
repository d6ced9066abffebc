/**
 * The "Queues" view, which shows either a list of all queues with their job counts or the details
 * of one queue.
 */

import { decodeKey } from "../../../library/entry.ts";
import { jobStates, QueueAdmin, type QueueNames } from "../../../library/queue/queue-admin.ts";
import { storeLimits } from "../../../operations/limits.ts";
import { queuePrefixOf, queuesPrefix } from "../../../operations/queues/names-in-keys.ts";
import { Name } from "../../components/stored-text.tsx";
import { unsavedNames } from "../../drafts.tsx";
import { formatKey, formatNumber, formatSpan, toKey, upperFirst } from "../../format.ts";
import { useLoaded } from "../../loading.ts";
import type { CountSample } from "../../model/count-history.ts";
import type { Read } from "../../model/reader.ts";
import {
  columnHeader,
  Link,
  Pager,
  type Paging,
  ReadingState,
  UnsavedMark,
  useShortcuts,
} from "../controls.tsx";
import { Scope } from "../named-keys-view.tsx";
import { navigate, route, routeTo } from "../route.ts";
import { canReadAll } from "../store.ts";
import { countHistory, QueueLabel, readingCalls, readSummary } from "./queue-access.tsx";
import { QueueDetail } from "./queue-detail.tsx";

const queuesMax = 20;

export function QueuesView() {
  const { queue } = route.value;
  useShortcuts({
    "/": () => document.querySelector<HTMLInputElement>(".queues-view input")?.select(),
  });
  return (
    <main class="queues-view">
      {queue === "" ? <Overview /> : <QueueDetail key={queue} name={formatKey(queue)} />}
    </main>
  );
}

type NameRange = Readonly<Record<"prefix" | "from", string>>;

/**
 * Reads a page of names. The nodes report the largest queues in one read, which usually covers all
 * of them. Otherwise, or if the user may read only some queues, this takes one read for each queue.
 */
async function readNames(read: Read, { prefix, from }: NameRange): Promise<QueueNames> {
  const root = readingCalls(read);
  const query = { topic: "usage", prefix: queuesPrefix, limit: storeLimits.listKeysMax } as const;
  const mayReadAll = canReadAll(queuesPrefix);
  const largest = mayReadAll ? (await root.queryQueue(query, {})).items : null;
  if (largest === null || largest.length === query.limit)
    return await QueueAdmin.pageOfNames(root, { prefix, from, limit: queuesMax });
  const startOf = (name: string): string => queuePrefixOf(name);
  const names = largest
    .map(({ queue }) => decodeKey(queue))
    .filter((name) => name.startsWith(prefix) && toKey(startOf(name)) >= toKey(from))
    .sort((a, b) => (toKey(startOf(a)) < toKey(startOf(b)) ? -1 : 1));
  const next = names[queuesMax];
  return { names: names.slice(0, queuesMax), next: next === undefined ? null : startOf(next) };
}

async function readQueues(read: Read, range: NameRange) {
  const { names, next } = await readNames(read, range);
  const queues = names.map(async (name) => ({ name, ...(await readSummary(read, name)) }));
  return { queues: await Promise.all(queues), next };
}

type Queue = Awaited<ReturnType<typeof readQueues>>["queues"][number];

function Overview() {
  const find = formatKey(route.value.find);
  const paging = { from: formatKey(route.value.from), earlier: route.value.earlier };
  const setPaging = ({ from, earlier }: Paging<string>): void =>
    navigate({ ...route.value, from: toKey(from), earlier });
  const loaded = useLoaded(
    (read) => readQueues(read, { prefix: find, from: paging.from }),
    [find, paging.from],
  );
  const { value: page } = loaded;
  return (
    <>
      <input
        type="search"
        aria-label="Names that start with"
        placeholder="Filter queues by name prefix"
        autocapitalize="off"
        spellcheck={false}
        value={find}
        onInput={(event) =>
          navigate(
            { ...route.value, find: toKey(event.currentTarget.value), from: "", earlier: [] },
            { replaces: true },
          )
        }
      />
      <Scope />
      <section class="panel" aria-label="Queues">
        <header>
          <h2>Queues</h2>
          <Pager paging={paging} first="" next={page?.next ?? null} onChange={setPaging} />
        </header>
        <ReadingState loaded={loaded} />
        {page === null ? null : page.queues.length > 0 ? (
          <table class="grid cards queue-table">
            <thead>
              <tr>
                {["queue", ...jobStates, "longest wait", "waiting over time"]
                  .map(upperFirst)
                  .map(columnHeader)}
              </tr>
            </thead>
            <tbody>
              {page.queues.map((queue) => (
                <Row key={queue.name} queue={queue} />
              ))}
            </tbody>
          </table>
        ) : find === "" && page.next === null ? (
          <p class="note">
            There are no queues. A queue is created when its first job is added:{" "}
            <code>boat.queue("mail").add(data)</code>.
          </p>
        ) : (
          <p class="note">No matching names on this page.</p>
        )}
      </section>
    </>
  );
}

function Row({ queue }: { readonly queue: Queue }) {
  const { find, from, earlier } = route.value;
  const place = routeTo({ view: "queues", queue: toKey(queue.name), find, from, earlier });
  return (
    <tr>
      <th scope="row">
        <Link to={place}>
          <Name name={toKey(queue.name)} />
        </Link>{" "}
        <QueueLabel summary={queue} />{" "}
        {unsavedNames("queue").includes(toKey(queue.name)) ? <UnsavedMark /> : null}
      </th>
      {jobStates.map((state) => (
        <td key={state} data-title={upperFirst(state)}>
          {queue[state] === 0 ? (
            <span class="note">0</span>
          ) : (
            <Link class={state === "failed" ? "error" : ""} to={{ ...place, state }}>
              {formatNumber(queue[state])}
              <span class="visually-hidden"> {state}</span>
            </Link>
          )}
        </td>
      ))}
      <td data-title="Longest wait">
        {queue.waiting === 0 ? <span class="note">–</span> : formatSpan(queue.oldestWaitingMs)}
      </td>
      <td class="wide">
        <Sparkline samples={countHistory().of(queue.name)} />
      </td>
    </tr>
  );
}

function Sparkline({ samples }: { readonly samples: readonly CountSample[] }) {
  const start = samples[0]?.at ?? 0;
  const end = samples.at(-1)?.at ?? 0;
  const most = Math.max(1, ...samples.map(({ waiting }) => waiting));
  const points = samples.map(
    ({ at, waiting }) =>
      `${(120 * (at - start)) / (end - start || 1)},${23 - (22 * waiting) / most}`,
  );
  return (
    <svg class="sparkline" viewBox="0 0 120 24" aria-hidden="true">
      <polyline points={points.join(" ")} />
    </svg>
  );
}
