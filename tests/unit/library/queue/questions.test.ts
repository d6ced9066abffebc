/** Tests that a node's answers about a queue equal those that a client assembles below level 12. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../../src/base/random.ts";
import * as client from "../../../../src/library/queue/level-11/answers.ts";
import * as node from "../../../../src/library/queue/questions.ts";
import { formatGroup } from "../../../../src/operations/queues/names-in-keys.ts";
import {
  formatPointer,
  groupedRunningKey,
  queueKeysOf,
  timedNameKey,
  waitingKey,
  withTime,
} from "../../../../src/operations/queues/queue-keys.ts";
import { sweptStates } from "../../../../src/operations/queues/queue-operations.ts";
import { formatDue, plainRank } from "../../../../src/operations/queues/timed-steps.ts";
import { createMemoryStore } from "../memory-store.ts";
import { times } from "../recipe-support.ts";
import { stamp } from "./scripted-host.ts";

const keys = queueKeysOf("né/q");
const groups = ["g", "é~%"];
const clusterMs = 50_000;

/** A queue whose keys are written directly, so that it can hold jobs of every release and state. */
async function createRandomQueue(seed: number) {
  const random = seededRandom(seed);
  const pick = (...items) => items[random.below(items.length)];
  const { calls } = createMemoryStore({ now: () => clusterMs });
  const { realTime, unixMs } = await calls.readTime();
  const near = (time: number) => time + pick(-9000, -2001, -2000, -1, 0, 1, 9000);
  const keysOfJob = new Map<string, string[]>();
  const ids = times(1 + random.below(14), (at) =>
    pick(`${at}`, `é"${at}`, at.toString(16).padStart(24, "0")),
  );
  // Some queues have jobs in only a few states, which reaches more reasons for a blocked queue.
  const places = times(pick(2, 9), () =>
    pick("queued", "queued", "running", "running", "failed", "completed", "gone"),
  );
  const groupChoices = pick([undefined, ...groups], groups, ["g"]);
  let arrival = 0;

  function entriesOf(id: string): [string, unknown][] {
    const isLevel2 = id.length === 24 && random.below(2) === 0;
    const group = isLevel2 ? undefined : pick(...groupChoices);
    const priority = isLevel2 ? undefined : pick(undefined, undefined, -1, 5);
    const record = { id, failures: 0, expiries: 0, priority, group, data: { group: "decoy" } };
    const rank = (priority ?? group) === undefined ? undefined : plainRank + (priority ?? 0);
    const due = near(isLevel2 ? clusterMs : realTime);
    const position = { stamp: stamp(due, ++arrival), rank, group: group && formatGroup(group) };
    const pointer = isLevel2 ? [] : [[keys.id + id, formatPointer(position)]];
    const end = { finishedAt: near(unixMs) };
    switch (pick(...places)) {
      case "queued": {
        if (due > realTime) return [[waitingKey(keys, position, "later"), record], ...pointer];
        const atFront = { ...position, stamp: withTime(position.stamp, 0) };
        const [at, part] = pick([position, "later"], [position, "ready"], [atFront, "ready"]);
        return [[waitingKey(keys, at, part), record], ...pointer];
      }
      case "running": {
        const lease = { leaseEnd: near(clusterMs), label: "10~w" };
        const label = isLevel2 ? "" : `~${formatDue(due)}~${lease.label}`;
        const plainKey = keys.running + withTime(position.stamp, lease.leaseEnd) + label;
        return [[group ? groupedRunningKey(keys, position, lease) : plainKey, record], ...pointer];
      }
      case "failed": {
        const timed = [timedNameKey(keys.failure, end.finishedAt, id), ""];
        const outdated = [timedNameKey(keys.failure, 7, id), ""];
        const whole = [keys.failed + id, { ...record, end }];
        const short = [keys.failed + id, { ...record, failedAt: 7 }];
        return [...pick([whole, timed], [whole, timed, outdated], [short]), ...pointer];
      }
      case "completed": {
        const endNote = `~${JSON.stringify({ group, end })}`;
        const value = pick({ ...record, end, result: 1 }, endNote, "");
        const note = pick(
          [keys.done + position.stamp, id],
          [keys.recent + position.stamp, ["gone", id, "gone"]],
        );
        return [[keys.id + id, value], note];
      }
      default:
        return [];
    }
  }

  /** Gives a job a random state. A job's old keys are deleted before or after it gets new ones. */
  async function move(id: string): Promise<void> {
    const entries = entriesOf(id);
    const newKeys = entries.map(([key]) => key);
    const puts = entries.map(([put, value]) => ({ put, value }));
    const oldKeys = (keysOfJob.get(id) ?? []).filter((key) => !newKeys.includes(key));
    const deletes = oldKeys.map((key) => ({ delete: key }));
    keysOfJob.set(id, newKeys);
    await calls.txn({ do: pick([...puts, ...deletes], [...deletes, ...puts]) });
  }

  const rate = { jobs: 1, windowMs: 1000 };
  const settings = [
    { put: keys.paused, value: "", ...pick({}, { ttlMs: 9000 }) },
    { put: keys.pausedGroup + formatGroup(pick(...groups)), value: "" },
    { put: keys.clock, value: formatDue(near(clusterMs - 1000)) },
    { put: keys.wake, value: "" },
    { put: keys.totals, value: "1 2 3 9999999999999999" },
    { put: keys.crashes, value: "5" },
    { put: timedNameKey(keys.trigger, near(unixMs), "s"), value: "" },
    { put: timedNameKey(keys.groupedTrigger, near(unixMs), "s"), value: "" },
    { admit: keys.limit + pick(0, 1000), limit: 1, windowMs: 1000 },
  ].filter(() => random.below(4) === 0);
  const limits = pick(null, {}, { running: 1 }, { runningPerGroup: 1 }, { rate });
  if (limits !== null) settings.push({ put: keys.limits, value: limits });
  await calls.txn({ do: settings });
  for (const id of ids) await move(id);
  return { calls, ids, pick, move };
}

const shownJob = ({ job, revision }) => ({
  revision,
  job: job && [job.place, job.entry.key, job.entry.revision, job.record],
});

/** Follows the cursors, and takes each page from the next of the given sources. */
async function listAll(calls, sources, selection) {
  const pages = [];
  for (let after = ""; after !== null;) {
    const source = sources[pages.length % sources.length];
    const { jobs, next } = await source.readJobs(calls, keys, { ...selection, after }, {});
    pages.push(jobs);
    after = next;
  }
  return pages.filter((page) => page.length > 0);
}

async function compareAnswers(seed: number, seen: Set<string>): Promise<void> {
  const { calls, ids, pick, move } = await createRandomQueue(seed);
  const revisions = [0];
  for (let round = 0; round < 3; round++) {
    for (const id of [...ids, "unknown", "f".repeat(24)]) {
      const options = { at: pick(0, ...revisions) };
      const found = await node.findJob(calls, keys, id, options);
      expect(shownJob(found)).toEqual(shownJob(await client.findJob(calls, keys, id, options)));
      seen.add(found.job?.place ?? "none");
    }
    const overview = await node.readOverview(calls, keys, {});
    expect(overview).toEqual(await client.readOverview(calls, keys, {}));
    seen.add(overview.cause ?? "not blocked");
    expect(await node.readCounts(calls, keys, {})).toEqual(
      await client.readCounts(calls, keys, {}),
    );
    for (const state of sweptStates) {
      const selection = { state, group: pick(undefined, ...groups), limit: pick(1, 2, Infinity) };
      const expected = await listAll(calls, [client], selection);
      expect(await listAll(calls, pick([node], [node, client]), selection)).toEqual(expected);
    }
    revisions.push((await calls.list({ prefix: keys.clock })).revision);
    for (const id of ids) if (pick(true, false)) await move(id);
  }
}

test("a node and a client give the same answers about random queues [slow]", async () => {
  const seen = new Set<string>();
  for (let seed = 1; seed <= 150; seed++) await compareAnswers(seed, seen);
  expect([...seen]).toContainValues([
    ...["queued", "running", "failed", "completed", "none", "not blocked"],
    ...["queue-pause", "group-pause", "worker-rate", "queue-running", "group-running", "no-worker"],
  ]);
});
