/** Tests how `result` waits for a job, and what it cleans up afterward. */
import { expect, test } from "bun:test";
import { getEventListeners } from "node:events";
import { TimeoutError } from "../../../../src/library/errors.ts";
import { Queue } from "../../../../src/library/queue/queue.ts";
import {
  entry,
  failure,
  job,
  keys,
  observe,
  runningKey,
  settle,
  stamp,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const due = 2 ** 40;
const [idKey, resultKey, failedKey] = [keys.id, keys.result, keys.failed].map(
  (prefix) => `${prefix}a`,
);
const record = { ...job, keepIdMs: 9 };
const pointer = entry(idKey, stamp(due));
const waiting = entry(keys.waiting + stamp(due), record);
const running = entry(runningKey(900, 1, due), record);
const completed = (key: string, revision = 5) => entry(key, { ...job, result: 7 }, revision);
const timeout = (code: string) => new TimeoutError(code, { code, applied: "no" });
const queue = () => new Queue(s.host, "q", undefined);
const lookups = () => s.sent("list").filter(([{ from }]) => from === idKey).length;
const deleted = { type: "delete", revision: 12 };

const stillWaits = "is still waiting";
const put = (one) => () => s.watchOf(one.key).emit({ type: "put", ...one });
const emit =
  (key, item, ...entries) =>
  () =>
    s.store(...entries) ?? s.watchOf(key).emit(item);
const readFails =
  (...errors) =>
  () => {
    s.replies.get = (key) => errors.shift() ?? (key === resultKey ? completed(key, 12) : null);
    return s.watchOf(idKey).emit(deleted);
  };
const compacted = failure("compacted");

test.each([
  ["the completed job is retained", put(completed(idKey)), 7],
  ["the job fails", put(entry(failedKey)), "job-failed"],
  ["the job is requeued", put(pointer), stillWaits],
  [
    "the handler adds a job with the same ID",
    emit(idKey, { ...pointer, type: "put", revision: 12 }, completed(resultKey, 12)),
    7,
  ],
  [
    "the job is requeued and an earlier result exists",
    emit(idKey, { ...pointer, type: "put", revision: 12 }, completed(resultKey), pointer, waiting),
    stillWaits,
  ],
  ["an earlier failure is deleted", emit(failedKey, deleted), stillWaits],
  [
    "the ID key is deleted as a result is written",
    emit(idKey, deleted, completed(resultKey, 12)),
    7,
  ],
  [
    "the ID key is deleted as a malformed result is written",
    emit(idKey, deleted, entry(resultKey, "", 12)),
    "job-cancelled",
  ],
  [
    "the ID key is deleted and only an earlier result exists",
    emit(idKey, deleted, completed(resultKey)),
    "job-cancelled",
  ],
  [
    "the ID key is deleted and the job has failed",
    emit(idKey, deleted, entry(failedKey)),
    "job-failed",
  ],
  ["a read times out", readFails(timeout("no-answer")), 7],
  ["a read is rejected", readFails(timeout("refused")), "refused"],
  ["a read is forbidden", readFails(failure("forbidden")), "forbidden"],
  [
    "a read's revision is no longer available",
    readFails(failure("revision-unavailable")),
    "job-cancelled",
  ],
  ["a watch fails", emit(idKey, failure("replaced")), "replaced"],
  [
    "a watch fails with an error from outside the library",
    emit(idKey, Object.assign(new Error(), { code: "compacted" })),
    "compacted",
  ],
  ["a compaction hides nothing", emit(idKey, compacted, pointer, waiting), stillWaits],
  ["a compaction hides the completion", emit(idKey, compacted, completed(idKey)), 7],
  ["a compaction hides the deletion", emit(idKey, compacted), "job-cancelled"],
  [
    "only the deletion of the job's key shows that it has finished",
    emit(waiting.key, deleted, pointer),
    "result-not-kept",
  ],
  [
    "a compaction hides the deletion of the job's key",
    emit(waiting.key, compacted, pointer),
    "result-not-kept",
  ],
  ["the job's key is written", emit(waiting.key, { type: "put" }, pointer), stillWaits],
  ["the watch on the ID key lags behind", emit(waiting.key, deleted), stillWaits],
])(
  "`result` reacts correctly and leaks no watch, timer or listener when %s",
  async (_, happen, expected) => {
    s.store(pointer, waiting);
    const result = observe(queue().result("a", { signal: s.signal, timeoutMs: 9000 }));
    await s.advance(500);
    expect([...s.watches].map(({ options }) => options)).toMatchObject(
      [idKey, failedKey, waiting.key].map((key) => ({ key, after: 9, atLeader: true })),
    );
    await happen();
    await s.advance(500);
    expect(result.value ?? result.error?.code ?? result.error ?? stillWaits).toBe(expected);
    if (expected === stillWaits) await s.abort();
    expect([s.watches.size, s.timers(), getEventListeners(s.host.closed, "abort")]).toEqual([
      0,
      [],
      [],
    ]);
  },
);

test.each([
  [{ keepIdMs: 9 }, [idKey, failedKey]],
  [{ keepIdMs: 0, isRecent: true }, [idKey, failedKey]],
  [{ keepIdMs: 0 }, [idKey, failedKey, resultKey]],
  [{}, [idKey, failedKey, resultKey]],
])(
  "a short wait for a job with %j watches only the keys that it needs",
  async (fields, watched) => {
    s.store(pointer, entry(waiting.key, { ...job, ...fields }));
    const result = observe(queue().result("a"));
    await s.advance(249);
    expect([...s.watches].map(({ options }) => options.key)).toEqual(watched);
    await s.watchOf(resultKey)?.emit(deleted);
    await put(completed(watched.includes(resultKey) ? resultKey : idKey))();
    expect([result.value, s.watches.size, s.timers()]).toEqual([7, 0, []]);
  },
);

test("`result` follows a job from key to key, with a backoff that doubles up to 16 s", async () => {
  s.store(pointer, waiting);
  void observe(queue().result("a"));
  await settle();
  await emit(idKey, compacted, pointer, running)();
  await s.advance(500);
  let { key } = running;
  for (const ms of [500, 1000, 2000, 4000, 8000, 16_000, 16_000]) {
    await emit(key, deleted, pointer, entry(runningKey(ms)))();
    expect(s.timers()).toEqual([ms]);
    await s.advance(ms);
    key = runningKey(ms);
  }
  await emit(idKey, deleted)();
  expect([lookups(), ...s.sent("get").slice(-2)]).toMatchObject([
    9,
    [resultKey, { at: 12 }],
    [failedKey, { at: 11 }],
  ]);
});

test("the timeout of `result` also aborts a lookup in progress", async () => {
  s.store(pointer, waiting);
  const result = observe(queue().result("a", { timeoutMs: 50 }));
  await settle();
  s.replies.list = undefined;
  await s.watchOf(idKey).emit(compacted);
  await s.advance(50);
  const [, { signal }] = await s.answer("list", failure("aborted"));
  expect([signal.aborted, result.error.code]).toEqual([true, "job-pending"]);
});
