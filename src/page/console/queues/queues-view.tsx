/**
 * The "Queues" view, which shows either a list of all queues with their job counts or the details
 * of one queue.
 */
import { jobStates } from "../../../library/queue/job-types.ts";
import { pageOfQueues } from "../../../library/queue/queue-names.ts";
import { Name } from "../../components/stored-text.tsx";
import { formatKey, formatNumber, formatSpan, toKey, upperFirst } from "../../format.ts";
import { useLoaded } from "../../loading.ts";
import type { CountSample } from "../../model/count-history.ts";
import type { Read } from "../../model/reader.ts";
import { columnHeader, Link, Pager, ReadingState, usePaging, useShortcuts } from "../controls.tsx";
import { Scope } from "../named-keys-view.tsx";
import { navigate, route, routeTo } from "../route.ts";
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

async function readQueues(read: Read, range: Readonly<Record<"prefix" | "from", string>>) {
  const { names, next } = await pageOfQueues(
    readingCalls(read).root,
    { ...range, limit: queuesMax },
    {},
  );
  const queues = names.map(async (name) => ({ name, ...(await readSummary(read, name)) }));
  return { queues: await Promise.all(queues), next };
}

type Queue = Awaited<ReturnType<typeof readQueues>>["queues"][number];

function Overview() {
  const find = formatKey(route.value.find);
  const [paging, setPaging] = usePaging(find);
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
          navigate({ ...route.value, find: toKey(event.currentTarget.value) }, { replaces: true })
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
  const place = routeTo({ view: "queues", queue: toKey(queue.name), find: route.value.find });
  return (
    <tr>
      <th scope="row">
        <Link to={place}>
          <Name name={toKey(queue.name)} />
        </Link>{" "}
        <QueueLabel summary={queue} />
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
