/**
 * Tests the fallback requests that `txn` and `rateLimit` send to a cluster at a lower feature
 * level.
 */
import { afterEach, expect, mock, test } from "bun:test";
import { sendAtBestLevel, sendTraced } from "../../../../src/library/older-levels.ts";
import { countAtAnyLevel } from "../../../../src/library/recipes/older-levels.ts";
import { restoreStubs, stub } from "../../../support/harness/stubs.ts";
import { failure } from "./support.ts";

afterEach(restoreStubs);

const lacking = (feature) => (asked) => asked !== feature;

test("trace context is dropped after any rejection that it could have caused", async () => {
  const [plain, traced] = [{ success: [] }, { success: [], isTraced: true }];
  const withoutTrace = { reply: { kind: "transacted" } };
  function send(result, supports?) {
    const answer = async (operation) => {
      if (operation === plain) return withoutTrace;
      return "code" in result ? Promise.reject(result) : result;
    };
    return sendTraced({ supports, send: answer }, { plain, encode: () => traced }, {});
  }
  const committed = { reply: { kind: "transacted" } };
  expect(await send(committed)).toBe(committed);
  expect(await send(committed, lacking("job-traces"))).toBe(withoutTrace);
  for (const refusal of [
    { reply: { kind: "store-full" } },
    ...["transaction-too-large", "not-permitted"].map(failure),
  ])
    expect(await send(refusal)).toBe(withoutTrace);
  for (const error of [failure("busy"), { code: "not-permitted" }])
    await expect(send(error)).rejects.toBe(error);
});

test.each([
  ["the level is known to be too low", lacking("job-traces")],
  ["the trace makes it too large", () => true],
])("a transaction is sent at once without its trace if %s", async (_, supports) => {
  const plain = { success: [] };
  const encode = () => {
    throw failure("transaction-too-large");
  };
  const send = mock(async () => {});
  const sending = sendTraced({ supports, send }, { plain, encode }, {});
  expect(send.mock.calls).toEqual([[plain, {}]]);
  await sending;
});

test("only a delayed schedule step with a clock key falls back to cluster time", async () => {
  const delay = { kind: "schedule", time: "real", clock: "c" };
  const fallback = { ...delay, time: undefined };
  const others = [
    { ...delay, kind: "take" },
    { ...delay, clock: "" },
    { ...delay, runAt: 1 },
    fallback,
  ];
  async function attempts(success, supports?) {
    const send = mock(() => Promise.reject(failure("level-too-low")));
    await expect(sendAtBestLevel({ send, supports }, { success }, {})).rejects.toThrow(
      "level-too-low",
    );
    return send.mock.calls.map(([operation]) => operation.success);
  }
  expect(await attempts(others)).toEqual([others]);
  expect(await attempts([delay, ...others])).toEqual([
    [delay, ...others],
    [fallback, ...others],
  ]);
  expect(await attempts([delay], lacking("time-of-day"))).toEqual([[fallback]]);
});

test("a client remembers the longest window for each of its 10,000 most recent rate limits", async () => {
  const warnings = stub(process, "emitWarning", () => {});
  const host = { closed: {}, supports: lacking("rate-windows") };
  const keyOf = (key, windowMs) => countAtAnyLevel(host, { key, windowMs }, ({ admit }) => admit);
  for (const key of "abca") await keyOf(key, 200);
  for (let at = 0; at < 9998; at++) void keyOf(at, 200);
  expect(await Promise.all([..."ccab"].map((key) => keyOf(key, 100)))).toEqual([
    "c/:window/100",
    "c/:window/100",
    "a/:window/100",
    "b",
  ]);
  expect(warnings.mock.calls).toMatchObject([
    [
      expect.stringMatching(/^"c" is used with windows of 200 and 100 ms.*upgrade all nodes$/),
      { code: "rate-windows" },
    ],
  ]);
});

test.each([
  ["level-too-low", 2],
  ["outcome-unknown", 1],
])("a rate limit that fails with %s is sent %i time(s)", async (code, count) => {
  const host = { closed: {}, supports: () => true };
  const send = mock(() => Promise.reject(failure(code)));
  await expect(countAtAnyLevel(host, { key: "k", windowMs: 100 }, send)).rejects.toThrow(code);
  expect(send).toHaveBeenCalledTimes(count);
});
