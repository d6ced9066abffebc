/** Which keys an import leaves to running programs, and how it continues a queue. */
import { expect, test } from "bun:test";
import { LiveKeys } from "../../../src/backup/live-keys.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { queueKeysOf } from "../../../src/store/operations/queue-keys.ts";

const change = (key, lease = undefined, text = "1:2") => ({
  key,
  value: text === null ? null : encodeUtf8(text),
  lease: lease && { id: lease, ttlMs: 1000 },
});
const queue = queueKeysOf("q");
const job = (number) => change(`${queue.waiting}${number}`);
const keysOf = (changes) => changes.map(({ key }) => key);

/** `marks`: for each guarded write that is refused, the mark of the queue. Lease 5 was granted. */
function create(options = {}, { marks = [], isOld = false } = {}) {
  const writes = [];
  function step(operation) {
    if (operation.kind === "delete") return writes.push(`delete ${operation.key}`);
    if (marks.length > 0)
      return { branch: "else", replies: [{ kind: "found", value: encodeUtf8(marks.shift()) }] };
    for (const { key, value } of operation.success)
      writes.push(key === queue.import ? `mark ${toBinaryString(value)}` : key);
    return { branch: "then" };
  }
  const destination = {
    name: "the import",
    connection: { using: async (_, work) => (isOld ? null : work()) },
    expect: async ({ success }) => ({ revision: 30, replies: success.map(step) }),
    source: { leases: async () => new Map([[5, { origin: "grant" }]]) },
  };
  const live = new LiveKeys(destination, options);
  const sort = (changes, isOwn = false) =>
    live.sort(changes, { revision: 8, isOwn: async () => isOwn });
  return { live, sort, writes };
}

test("locks are left out, and keys that only look like one are not", async () => {
  const { live, sort } = create();
  const locks = [change("a/5", 5), change("b/10000000", 0x10000000), change("c/5", 5)];
  const others = [change("a/6", 6), change("a/4", 5), change("b/1000000", 0x1000000)];
  others.push(change("lock/x/000000000001", undefined, null), change("rate-limit/x", 6, "text"));
  expect((await sort([...locks, ...others, change(queue.import)])).rest).toEqual(others);
  const warning = (keys) =>
    `the import leaves out ${keys} keys of locks, which belong to running processes: lock "a", lock "b", lock "c"`;
  expect(live.warnings).toEqual([warning(3)]);
  await sort([change("d/5", 5), change("rate-limit/r", 6, null)]);
  await sort([change("rate-limit/s", 6)], true);
  expect([live.leftOutKeys, live.warnings]).toEqual([
    6,
    [
      `${warning(4)} and others`,
      'the import leaves out 2 keys of rate limits that are in use: "r", "s"',
    ],
  ]);
});

test("a restore of all keys, and a store at level 1, treat queues and rate limits as ordinary keys", async () => {
  const changes = [job(1), change("rate-limit/r", 6), change("lock/x/000000000001")];
  for (const { sort } of [create({ sparesOnlyLocks: true }), create({}, { isOld: true })])
    expect(await sort(changes)).toEqual({ rest: changes, written: [], revisions: [] });
  expect(await create().sort(changes)).toEqual({ rest: [], written: changes, revisions: [30] });
  const dry = create({ isDryRun: true });
  await dry.sort(changes);
  await dry.live.finish();
  expect(dry.writes).toEqual([]);
});

test("a queue continues after its mark while the keys come in order", async () => {
  const { live, sort, writes } = create({}, { marks: [`8 ${job(2).key}`] });
  expect(await sort([job(1)])).toEqual({ rest: [], written: [job(1)], revisions: [] });
  await sort([job(2), job(3)]);
  await sort([job(3), job(1), job(4)]);
  await live.finish();
  const mark = `mark 8 ${job(3).key}`;
  const unordered = keysOf([job(3), job(1), job(4)]);
  expect(writes).toEqual([job(3).key, mark, ...unordered, mark, `delete ${queue.import}`]);
});

test("a queue with the mark of another revision is live", async () => {
  const { live, sort, writes } = create({}, { marks: [`80 ${job(2).key}`] });
  for (const changes of [[job(1)], [job(3), { ...job(4), value: null }]])
    expect(await sort(changes)).toEqual({ rest: [], written: [], revisions: [] });
  await live.finish();
  expect([live.leftOutKeys, writes]).toEqual([3, []]);
});
