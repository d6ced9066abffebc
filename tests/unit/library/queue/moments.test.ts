/** Moving delayed jobs after the time of day has been corrected. */
import { expect, test } from "bun:test";
import { moveMoments } from "../../../../src/library/recipes/queue/moments.ts";
import { formatDue } from "../../../../src/store/operations/timed-command.ts";
import {
  committed,
  entry,
  epoch,
  failure,
  job,
  keys,
  page,
  stamp,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();

const realTime = 2 ** 41;
const time = (shiftedMs?: number) => ({ realTime, unixMs: epoch, shiftedMs });

test.each([
  ["the level is too low", failure("level-too-low"), null, 2000, 0],
  ["the node tells no shift", time(), null, 2000, 0],
  ["the clocks drift", time(3000), null, 2000, 0],
  ["the clocks are set", time(3001), null, 3001, 4],
  ["another worker has checked", time(9000), "8000", 8000, 0],
  ["the last check is outdated", time(9000), "7999", 9000, 4],
])(
  "the delayed jobs are read only after a new shift: %s",
  async (_, reply, mark, checkedAt, reads) => {
    Object.assign(s.replies, {
      readTime: () => reply,
      get: (key) => mark && entry(key, mark),
      list: () => page(),
      txn: committed,
    });
    expect([await moveMoments(s.root, keys, 2000), s.sent("list").length, s.sent("txn")]).toEqual([
      checkedAt,
      reads,
      [],
    ]);
  },
);

test("only a job whose key is over a second from its moment is moved, and a long scan leaves a mark", async () => {
  const key = keys.waiting + stamp(realTime + 5000);
  const moved = { ...job, runAt: epoch + 6001 };
  const values = ["text", job, { ...job, runAt: epoch + 6000 }, moved];
  const pages = [
    page(),
    page(
      values.map((value) => entry(key, value)),
      true,
    ),
    page(),
    page([entry(`${keys.ranked}later/x`, moved)]),
    page(),
  ];
  Object.assign(s.replies, {
    readTime: () => time(9000),
    get: () => null,
    list: () => pages.shift(),
    txn: committed,
  });
  await moveMoments(s.root, keys, 0);
  expect(s.sent("list").slice(1, 3)).toEqual(
    [keys.waiting + formatDue(realTime + 1), `${key}\0`].map((from) => [
      { prefix: keys.waiting, from },
      { limit: 200 },
    ]),
  );
  expect(s.sent("txn").flat()).toEqual([
    {
      if: [{ key, revision: 5 }],
      do: [
        { delete: key },
        { schedule: keys.waiting, clock: keys.clock, value: moved, runAt: moved.runAt },
      ],
    },
    { do: [{ put: keys.moments, value: "9000" }] },
  ]);
});
