/** Queues with their numbers of jobs, and failed jobs, by the code that `client queue` uses (library/recipes/queue/queue-admin.ts). */
import { useEffect, useRef, useState } from "preact/hooks";
import { encodeUtf8 } from "../../base/bytes.ts";
import type { Committed } from "../../connection/connection.ts";
import type { Requests } from "../../library/calls.ts";
import { type KeyCalls, keyCallsOf } from "../../library/key-calls.ts";
import { keysOfQueue, nameEnd, queuesPrefix } from "../../library/recipes/queue/jobs.ts";
import { countJobs, failedJobs, resolveFailed } from "../../library/recipes/queue/queue-admin.ts";
import type { ReadOperation } from "../../store/operations/command.ts";
import { askFirst } from "../components/confirmation.tsx";
import { Name, Pieces, ValuePreview } from "../components/stored-text.tsx";
import { formatCount, formatKey, formatNumber, toKey } from "../format.ts";
import { useLoaded } from "../loading.ts";
import { previewOf } from "../model/folders.ts";
import { listPage, type Read, type ReplyOf } from "../model/reader.ts";
import { textPieces } from "../model/value-text.ts";
import {
  Link,
  Pager,
  type Paging,
  ReadingState,
  report,
  useAction,
  usePaging,
} from "./controls.tsx";
import { route, routeToKey } from "./route.ts";
import { canWrite, liveCluster } from "./store.ts";

const queuesMax = 10;
const jobsMax = 10;

function readingCalls(read: Read): KeyCalls {
  const request: Requests["read"] & Requests["send"] = async (operation: unknown) =>
    ({ kind: "committed", reply: await read(operation as ReadOperation) }) as Committed;
  return keyCallsOf({ read: request, send: request });
}

type QueuePage = Awaited<ReturnType<typeof readQueues>>;

/** One short list for each queue, however many jobs it has. `next`: `from` of the next page. */
async function readQueues(read: Read, range: { readonly prefix: string; readonly from: string }) {
  const calls = readingCalls(read);
  const names: string[] = [];
  let next: string | null = range.from;
  for (let lists = 0; next !== null && lists <= 2 * queuesMax; lists++) {
    const page: ReplyOf<"listed"> = await listPage(read, {
      prefix: range.prefix,
      from: next,
      limit: 20,
    });
    const key = page.items.find((item) => item.key.indexOf(nameEnd) > queuesPrefix.length)?.key;
    if (key === undefined) next = page.continueAfter;
    else if (names.length === queuesMax) break;
    else {
      const start = key.slice(0, key.indexOf(nameEnd));
      names.push(formatKey(start.slice(queuesPrefix.length)));
      // ";" follows the ":" of `nameEnd`.
      next = `${start}/;`;
    }
  }
  const queues = names.map(async (name) => ({
    name,
    ...(await countJobs(calls, keysOfQueue(name), {})),
  }));
  return { queues: await Promise.all(queues), next };
}

export function Queues({ find }: { readonly find: string }) {
  const [paging, setPaging] = usePaging(find);
  const loaded = useLoaded<QueuePage>(
    (read) => readQueues(read, { prefix: queuesPrefix + find, from: paging.from }),
    [find, paging.from],
  );
  const { value: page } = loaded;
  const place = route.value;
  return (
    <>
      <section class="panel" aria-label="Queues">
        <header>
          <h2>Queues</h2>
          <Pager paging={paging} first="" next={page?.next ?? null} onChange={setPaging} />
        </header>
        <ReadingState loaded={loaded} />
        {page === null ? null : page.queues.length === 0 ? (
          <p class="note">
            {find === "" && page.next === null ? (
              <>
                There are no queues. One appears with its first job:{" "}
                <code>boat.queue("mail").add(data)</code>.
              </>
            ) : (
              "None on this page has such a name."
            )}
          </p>
        ) : (
          <table class="grid numbers">
            <thead>
              <tr>
                {["Queue", "Waiting", "Delayed", "Running", "Failed"].map((title) => (
                  <th key={title} scope="col">
                    {title}
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {page.queues.map(({ name, waiting, delayed, running, failed }) => (
                <tr key={name}>
                  <th scope="row">
                    <Name name={toKey(name)} />
                  </th>
                  {[waiting, delayed, running].map((count, at) => (
                    <td key={at}>{formatNumber(count)}</td>
                  ))}
                  <td>
                    {failed === 0 ? (
                      0
                    ) : (
                      <Link class="error" to={{ ...place, queue: toKey(name) }}>
                        {formatNumber(failed)} failed
                      </Link>
                    )}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        )}
      </section>
      {place.queue === "" ? null : <FailedJobs key={place.queue} name={formatKey(place.queue)} />}
    </>
  );
}

function FailedJobs({ name }: { readonly name: string }) {
  const [paging, setPaging] = useState<Paging<string>>({ from: "", earlier: [] });
  const loaded = useLoaded(
    async (read) => {
      const after = paging.from === "" ? {} : { after: paging.from };
      return failedJobs(readingCalls(read), keysOfQueue(name), { limit: jobsMax + 1, ...after });
    },
    [paging.from],
  );
  const { isBusy, run } = useAction();
  const panel = useRef<HTMLElement>(null);
  useEffect(() => void panel.current!.scrollIntoView({ block: "start" }), [loaded.value === null]);
  const jobs = loaded.value?.slice(0, jobsMax) ?? [];
  const next = (loaded.value?.length ?? 0) > jobsMax ? jobs.at(-1)!.id : null;
  const isWritable = canWrite(toKey(queuesPrefix + name + nameEnd));
  const resolve = async (call: "retry" | "discard", id: string | null): Promise<void> => {
    const title =
      id === null ? (
        "Discard all failed jobs of this queue?"
      ) : (
        <>
          Discard job <Name name={toKey(id)} />?
        </>
      );
    const question = {
      title,
      text: "This deletes the data of the job, and no worker tries it again.",
      action: "Discard",
    };
    if (call === "discard" && !(await askFirst(question))) return;
    const describe = (count: number): string =>
      `${formatCount(count, "job")} ${call === "retry" ? "returned to the queue" : "discarded"}`;
    const onProgress = (count: number): void => report(`${describe(count)} so far …`);
    const calls = keyCallsOf(liveCluster().requests);
    await run(
      async () =>
        `${describe(await resolveFailed(calls, keysOfQueue(name), { call, id }, { onProgress }))}.`,
    );
  };
  const buttons = (id: string | null) =>
    !isWritable ? null : (
      <span class="actions">
        <button type="button" disabled={isBusy} onClick={() => resolve("retry", id)}>
          {id === null ? "Retry all" : "Retry"}
        </button>
        <button type="button" disabled={isBusy} onClick={() => resolve("discard", id)}>
          {id === null ? "Discard all" : "Discard"}
        </button>
      </span>
    );
  return (
    <section class="panel jobs" aria-label="Failed jobs" ref={panel}>
      <header>
        <h2>
          Failed jobs of <Name name={toKey(name)} />
        </h2>
        {jobs.length === 0 ? null : buttons(null)}
      </header>
      <ReadingState loaded={loaded} />
      {loaded.value?.length === 0 ? (
        <p class="note">No failed job is left{paging.from === "" ? "" : " on this page"}.</p>
      ) : null}
      <ul>
        {jobs.map(({ id, data, attempts, error }) => (
          <li key={id}>
            <header>
              <span>
                <Link to={routeToKey(toKey(keysOfQueue(name).failed + id))}>
                  <Name name={toKey(id)} />
                </Link>{" "}
                <span class="note">after {formatCount(attempts, "attempt")}</span>
              </span>
              {buttons(id)}
            </header>
            <p class="error stored">
              <Pieces pieces={textPieces(String(error), true)} />
            </p>
            <ValuePreview preview={previewOf(encodeUtf8(JSON.stringify(data) ?? ""))} />
          </li>
        ))}
      </ul>
      <Pager paging={paging} first="" next={next} onChange={setPaging} />
    </section>
  );
}
