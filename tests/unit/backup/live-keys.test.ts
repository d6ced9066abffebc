/**
 * Tests which keys an import skips because running applications own them, and how it resumes a
 * partly imported queue.
 */
import { expect, test } from "bun:test";
import { LiveKeys } from "../../../src/backup/live-keys.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { firstLevelLimits } from "../../../src/operations/command.ts";
import { queueKeysOf } from "../../../src/operations/queues/queue-keys.ts";

const change = (key, lease = undefined, text = "1:2") => ({
  key,
  value: text === null ? null : encodeUtf8(text),
  lease: lease && { id: lease, ttlMs: 1000 },
});
const queue = queueKeysOf("q");
const job = (number) => change(`${queue.waiting}${number}`);
const keysOf = (changes) => changes.map(({ key }) => key);

/**
 * Creates a `LiveKeys` with a fake destination, in which lease 5 was granted explicitly. Each entry
 * of `marks` makes one conditional write fail, and is returned as the queue's import mark.
 */
function create(options = {}, { marks = [] } = {}) {
  const writes = [];
  const steps = [];
  const sizes = [];
  function step(operation) {
    steps.push(operation);
    if (operation.kind === "delete") return writes.push(`delete ${operation.key}`);
    if (marks.length > 0)
      return { branch: "else", replies: [{ kind: "found", value: encodeUtf8(marks.shift()) }] };
    for (const { key, value } of operation.success)
      writes.push(key === queue.import ? `mark ${toBinaryString(value)}` : key);
    return { branch: "then" };
  }
  const destination = {
    name: "the import",
    expect: async ({ success }) => {
      sizes.push(success.length);
      return { revision: 30, replies: success.map(step) };
    },
    source: { leases: async () => new Map([[5, { origin: "grant" }]]) },
  };
  const live = new LiveKeys(destination, options);
  const sort = (changes, isOwn = false) =>
    live.sort(changes, { revision: 8, isOwn: async () => isOwn });
  return { live, sort, writes, steps, sizes };
}

test("lock keys are skipped, but keys that only resemble them are not", async () => {
  const { live, sort } = create();
  const locks = [change("a/5", 5), change("b/10000000", 0x10000000), change("c/5", 5)];
  const others = [change("a/6", 6), change("a/4", 5), change("b/1000000", 0x1000000)];
  others.push(change("lock/x/000000000001", undefined, null), change("rate-limit/x", 6, "text"));
  expect((await sort([...locks, ...others, change(queue.import)])).rest).toEqual(others);
  const warning = (keys) =>
    `the import skips ${keys} keys of locks, which belong to running processes: lock "a", lock "b", lock "c"`;
  expect(live.warnings).toEqual([warning(3)]);
  await sort([change("d/5", 5), change("rate-limit/r", 6, null)]);
  await sort([change("rate-limit/s", 6)], true);
  expect([live.leftOutKeys, live.warnings]).toEqual([
    6,
    [
      `${warning(4)} and others`,
      'the import skips 2 keys of rate limits that are in use: "r", "s"',
    ],
  ]);
});

test("a full restore treats queues and rate limits as ordinary keys", async () => {
  const changes = [job(1), change("rate-limit/r", 6), change("lock/x/000000000001")];
  const { sort } = create({ sparesOnlyLocks: true });
  expect(await sort(changes)).toEqual({ rest: changes, written: [], revisions: [] });
  expect(await create().sort(changes)).toEqual({ rest: [], written: changes, revisions: [30] });
  const dry = create({ isDryRun: true });
  await dry.sort(changes);
  await dry.live.finish();
  expect(dry.writes).toEqual([]);
});

test("the import of a queue resumes after its import mark as long as the keys arrive in order", async () => {
  const { live, sort, writes } = create({}, { marks: [`8 ${job(2).key}`] });
  expect(await sort([job(1)])).toEqual({ rest: [], written: [job(1)], revisions: [] });
  await sort([job(2), job(3)]);
  await sort([job(3), job(1), job(4)]);
  await live.finish();
  const mark = `mark 8 ${job(3).key}`;
  const unordered = keysOf([job(3), job(1), job(4)]);
  expect(writes).toEqual([job(3).key, mark, ...unordered, mark, `delete ${queue.import}`]);
});

test("a queue whose import mark is from another revision is treated as in use and skipped", async () => {
  const { live, sort, writes } = create({}, { marks: [`80 ${job(2).key}`] });
  for (const changes of [[job(1)], [job(3), { ...job(4), value: null }]])
    expect(await sort(changes)).toEqual({ rest: [], written: [], revisions: [] });
  await live.finish();
  expect([live.leftOutKeys, writes]).toEqual([3, []]);
  expect(live.warnings).toEqual([
    'the import skips 3 keys of queues that exist in this store: "q"; to replace a queue, first delete it with `rusty-boat client queue remove NAME`',
  ]);
});

test("queues and rate limits are written only if they do not exist, and lock entries only if they have no lease", async () => {
  const { live, sort, steps, sizes } = create();
  const lock = "elect/name/000000000001";
  await sort([job(1), change("rate-limit/q", 6, "12:3"), change(lock)]);
  await sort([job(2)]);
  await live.finish();
  const absent = (keys) => ({ kind: "not", operand: { kind: "exists", keys } });
  expect(steps).toMatchObject([
    {
      kind: "txn",
      compare: absent({ prefix: queue.all, from: "", to: "" }),
      failure: [{ key: queue.import }],
    },
    { compare: absent("rate-limit/q"), success: [{ expiry: { ttlMs: 1000 } }], failure: [] },
    { compare: { kind: "number", field: "lease", keys: lock, relation: "=", operand: 0 } },
    { compare: { kind: "and", operands: [] } },
    { kind: "delete" },
  ]);
  expect(sizes).toEqual([3, 1, 1]);
});

test("many queues are split into several transactions, and a queue that is in use is not tried again", async () => {
  const most = firstLevelLimits.txnOperationsMax;
  const { live, sort, sizes } = create({}, { marks: [""] });
  const changes = Array.from({ length: most + 2 }, (_, at) => change(queueKeysOf(`${at}`).clock));
  await sort(changes);
  await sort(changes.slice(0, 1));
  await live.finish();
  expect(sizes).toEqual([most, 2, most, 1]);
});

test("the lock pattern must match the whole key, and the warning shows lock names as readable text", async () => {
  const { live, sort } = create();
  const keys = ["xlock/a/000000000001", "lock/a/000000000001x", "a/5x", "plain"];
  const others = [...keys.map((key) => change(key, 5)), change("rate-limit/r", 5, "x1:2")];
  const locks = [change("\xc3\xbc/5", 5), change("lock/\xff/000000000001", 6)];
  expect((await sort([...others, ...locks])).rest).toEqual(others);
  expect(live.warnings[0]).toEndWith('lock "ü", lock "ÿ"');
});
