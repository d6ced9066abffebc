/** Tests the commands with which an operator starts work: `run`, `add` and `retry --value`. */
import { expect, test } from "bun:test";
import { getStoredJob } from "../../../src/library/queue/job-lookup.ts";
import { parseDataText } from "../../../src/library/queue/job-text.ts";
import { keysOfQueue } from "../../../src/library/queue/jobs.ts";
import { retryWithData, runSchedule } from "../../../src/library/queue/manual-jobs.ts";
import { collect, none, useWarnings } from "../library/jobs/support.ts";
import { gate, useBench } from "../library/recipe-support.ts";
import { queueCommands } from "./queue-support.ts";

const t = useBench();
const warnings = useWarnings();

const failedWith = { message: "no route" };
const hourly = { everyMs: 3_600_000 };
const keys = keysOfQueue("q");
const error = (exit: number, text: RegExp) => ({ exit, stderr: expect.stringMatching(text) });
const jsonOf = async (result) => JSON.parse((await result).stdout);
const start = async () => ({ queue: t.boat.queue("q"), run: await queueCommands(t) });

test("`run` adds the schedule's job, and the regular run still follows on time", async () => {
  const { queue, run } = await start();
  const options = { name: "digest", priority: 3, group: "acme" };
  const { nextAt } = await queue.repeat("s", [1], { everyMs: 2000, ...options });
  const before = await queue.schedules();
  const { id, ...result } = await jsonOf(run("run q s --json"));
  expect(result).toEqual({ ok: true, name: "q", schedule: "s", added: true, skipped: false });
  expect(await queue.get(id)).toMatchObject({ ...options, schedule: "s", state: "waiting" });
  expect((await run("run q s")).stdout).toMatch(/^ok {2}job s@manual-[0-9a-f]+ added\n$/);
  expect(await queue.schedules()).toEqual(before);
  const seen = await collect(queue);
  await t.cluster.advance(2500);
  expect(seen).toEqual([[1], [1], [1]]);
  expect((await queue.schedules())[0].lastAt).toBe(nextAt);
  expect(await run("run q other")).toMatchObject(error(1, /no-such-schedule/));
});

test.each([
  ["skip", 0, "has not finished"],
  ["wait", 1, "is already waiting"],
])("with overlap %s, `run` adds %d jobs behind a running one", async (overlap, waiting, reason) => {
  const { queue, run } = await start();
  const { opened, open } = gate();
  await queue.repeat("s", 1, { ...hourly, overlap });
  await run("run q s");
  expect(await run("run q s")).toMatchObject(error(1, /run-skipped/));
  await queue.work(() => opened, { concurrency: 3 });
  await t.cluster.advance(100);
  await run("run q s");
  expect(await run("run q s")).toMatchObject({
    exit: 1,
    stdout: "",
    stderr: expect.stringContaining(`an earlier run ${reason} (overlap: ${overlap})`),
  });
  expect(await queue.counts()).toEqual({ ...none, running: 1, waiting });
  open();
  await t.cluster.advance(100);
  expect((await jsonOf(run("run q s --json"))).added).toBe(true);
});

test("unlike `run`, the library's `add` ignores a schedule's `overlap`", async () => {
  const { queue, run } = await start();
  await queue.repeat("s", 1, { ...hourly, overlap: "skip" });
  await run("run q s");
  await queue.add(1);
  expect(await queue.counts()).toEqual({ ...none, waiting: 2 });
});

test("a manual run survives a rewrite of its schedule, but not its removal", async () => {
  const queue = t.boat.queue("q");
  await queue.repeat("s", 1, hourly);
  let runs = 0;
  const runDuring = async (change) => {
    const root = { get: (key) => t.boat.get(key).finally(change), txn: (one) => t.boat.txn(one) };
    return (await runSchedule({ root, unixMs: () => 0 }, keys, { name: "s", suffix: `${++runs}` }))
      .kind;
  };
  expect(await runDuring(() => queue.repeat("s", 2, hourly))).toBe("added");
  expect(await runDuring(() => queue.removeSchedule("s"))).toBe("no-schedule");
  expect((await queue.counts()).waiting).toBe(1);
});

test("`add --from` copies the data and the options, and flags override them", async () => {
  const { queue, run } = await start();
  const data = { list: [0, 255], large: 2 ** 70, text: "é\ud800\ufffd", third: 1 / 3 };
  const options = {
    name: "n",
    group: "g",
    priority: 2,
    attempts: 7,
    keepIdMs: 5,
    keepFailedMs: 9000,
  };
  await queue.add(data, { id: "a", ...options, failedWith });
  await run("add q --from a");
  const [{ id }] = await queue.list({ state: "waiting" });
  expect((await getStoredJob(t.boat, keys, id, {}))!.record).toEqual({
    ...{ id, failures: 0, expiries: 0, addedAt: expect.any(Number), ...options },
    data: JSON.parse(JSON.stringify(data)),
  });
  await run("add q null --from a --id b --name other --priority 0");
  expect(await queue.get("b")).toMatchObject({
    data: null,
    name: "other",
    priority: 0,
    group: "g",
  });
  expect(await run("add q --from c")).toMatchObject(error(1, /no-such-job/));
});

test("copying or correcting the JSON of a Buffer gives no warning", async () => {
  const { run } = await start();
  const json = JSON.stringify(Buffer.of(1));
  await t.boat.queue("files").add(1, { id: "a", failedWith });
  for (const line of [`retry files a --value ${json}`, "add files --from a"])
    expect((await run(line)).exit).toBe(0);
  expect(warnings).toEqual([]);
});

test("a named job and its copy can still be looked up after they have completed", async () => {
  const { queue, run } = await start();
  const first = await jsonOf(run("add q 1 --name welcome --json"));
  const copy = await jsonOf(run(`add q --from ${first.id} --json`));
  await collect(queue);
  await t.cluster.advance(1000);
  expect(await queue.get(copy.id)).toMatchObject({ state: "completed", name: "welcome" });
});

test("a job whose data cannot be read exactly is not copied", async () => {
  const { queue, run } = await start();
  const head = '{"id":"a","failures":1,"expiries":0';
  for (const [value, reason] of [
    [`${head},"data":9007199254740993}`, /would become 9007199254740992/],
    [Buffer.from(`${head},"data":"\xff"}`, "latin1"), /library's format/],
    [`${head}, "data": 1}`, /library's format/],
    ['{"data":1}', /library's format/],
    [`${head}}`, /was not kept/],
  ]) {
    await t.boat.put(`${keys.failed}a`, value);
    expect(await run("add q --from a")).toMatchObject(error(2, reason));
  }
  await run("add q 5 --from a");
  expect(await queue.list({ state: "waiting" })).toMatchObject([{ data: 5 }]);
});

test("a copy or a correction keeps every digit, and brings in no new number above 2^53", () => {
  const original = "[1e+21,9007199254740993,1e999]";
  const exact = '[1e+21,-9007199254740991,1.50,-0.0150E3,100,0,0.0000001,"1e999",true]';
  expect(parseDataText(exact, original)).toEqual(JSON.parse(exact));
  for (const text of ["9007199254740993", "1e999", "1e-999", "0.1234567890123456789"])
    expect(() => parseDataText(`{"a":${text}}`, original)).toThrow(`${text} would become`);
  expect(() => parseDataText("-9007199254740992", original)).toThrow("too large");
  expect(() => parseDataText("{")).toThrow("not valid JSON");
  expect(parseDataText("0.10000000000000001")).toBe(0.1);
});

test("`retry --value` replaces the data of the job that `show` printed, and of no other", async () => {
  const { queue, run } = await start();
  const options = { id: "a", name: "n", group: "g", priority: 2 };
  await queue.add(1, { ...options, failedWith });
  const stale = await getStoredJob(t.boat, keys, "a", {});
  const seen = (await jsonOf(run("show q a --json"))).revision;
  await queue.discard("a");
  await queue.add(2, { ...options, failedWith });
  expect(await run(`retry q a --value 3 --if-revision ${seen}`)).toMatchObject(
    error(1, /error\[conflict\].*client queue show q a/s),
  );
  expect(await retryWithData({ root: t.boat }, keys, { job: stale, text: "3" })).toBe(false);
  const [, revision] = /revision +(\d+)/.exec((await run("show q a")).stdout)!;
  const result = await jsonOf(run(`retry q a --value null --if-revision ${revision} --json`));
  expect(result).toEqual({ ok: true, name: "q", id: "a", count: 1 });
  expect(await queue.get("a")).toMatchObject({
    ...options,
    data: null,
    attempts: 0,
    errors: [failedWith],
  });
  expect(await queue.counts()).toEqual({ ...none, waiting: 1 });
  expect((await run("show q a")).stdout).not.toContain("revision");
  expect(await run("retry q a --value 4")).toMatchObject(error(1, /is waiting/));
  expect(await run("retry q b --value 4")).toMatchObject(error(1, /has no job "b"/));
});

test("corrected data must fit in its group, unless it has not grown", async () => {
  const { queue, run } = await start();
  for (const id of ["a", "b"]) await queue.add(1, { id, group: "g", failedWith });
  await queue.setLimits({ bytesPerGroup: (await queue.groups())[0].bytes + 1 });
  const isFull = error(1, /group-full.*`bytesPerGroup` limit of.*nothing was/s);
  for (const line of ["retry q a --value 100", "add q --from a"])
    expect(await run(line)).toMatchObject(isFull);
  expect((await run("retry q a --value 10")).exit).toBe(0);
  await queue.setLimits({ bytesPerGroup: 1 });
  expect((await run("retry q b --value 2")).exit).toBe(0);
});

test("the growth of corrected data is counted in bytes, not in characters", async () => {
  const { queue, run } = await start();
  await queue.add("äöü", { id: "a", group: "g", failedWith });
  await queue.setLimits({ bytesPerGroup: 1 });
  expect(await run('retry q a --value "äö€"')).toMatchObject(error(1, /group-full/));
  expect((await run('retry q a --value "aeoeue"')).exit).toBe(0);
});

test("usage errors change nothing", async () => {
  const { queue, run } = await start();
  await queue.add(1, { id: "a", failedWith });
  for (const [line, reason] of [
    ["add q", /needs VALUE/],
    ["add q 1e30", /2\^53/],
    ["add q 1 --name=", /non-empty/],
    ["retry q a --value {", /JSON/],
    ["retry q a --value 1e30", /too large/],
    [`retry q a --value "${"x".repeat(999_990)}"`, /at most 1000000 bytes/],
    ["retry q --all --value 1", /needs a job id/],
    ["retry q a --all --value 1", /both were given/],
    ["retry q a --if-revision 1", /needs --value/],
    ['retry q a --data {"to":1}', /with --value/],
    ["discard q", /discard needs either/],
    ["jobs q", /needs STATE/],
    ["jobs q failed --state waiting", /conflicting-flags/],
  ])
    expect(await run(line)).toMatchObject(error(2, reason));
  expect(await queue.counts()).toEqual({ ...none, failed: 1 });
  // The name of a folder can resemble JSON.
  for (const folder of ["2030", "[old]"])
    expect((await run(`retry q --all --data ${folder} --nodes 127.0.0.1:7101`)).exit).toBe(0);
});

test("`jobs` accepts the state as a flag", async () => {
  const { queue, run } = await start();
  await queue.add(1, { id: "a" });
  expect(await run("jobs q --state waiting")).toMatchObject({ exit: 0, stdout: "a  TIME  1\n" });
});

test("a named key needs write access to the queue, and space unless a correction is no larger", async () => {
  const queue = t.boat.queue("app/q");
  const withKey = async (name, rights) =>
    queueCommands(t, { secret: await t.boat.createKey(name, rights) });
  await queue.repeat("s", 1, hourly);
  await queue.add("x".repeat(400_000));
  for (const id of ["a", "b"]) await queue.add(1, { id, failedWith });
  const reader = await withKey("reader", { read: "app/" });
  const full = await withKey("full", { write: "app/", quotaBytes: 100_000 });
  const writer = await withKey("writer", { write: "app/" });
  const longer = `retry app/q a --value "${"x".repeat(2000)}"`;
  for (const line of ["run app/q s", "add app/q --from a", longer]) {
    expect((await reader(line)).stderr).toContain("not-permitted");
    expect((await full(line)).stderr).toMatch(/store-full.*"app\/q"\s+uses/s);
    expect((await writer(line)).exit).toBe(0);
  }
  expect((await full("retry app/q b --value 2")).exit).toBe(0);
});
