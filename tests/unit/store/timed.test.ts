/**
 * Tests the `schedule`, `take` and `admit` steps: their encoding, their text form, their feature
 * level, and the bounds of the sliding window.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { operationSchema } from "../../../src/operations/encoding.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { storeLimits } from "../../../src/operations/limits.ts";
import { admissionsMax, admit } from "../../../src/operations/rate-window.ts";
import { operationToSexp, parseOperation } from "../../../src/operations/sexpr.ts";
import { payloadBytes, validateOperation } from "../../../src/operations/validation.ts";
import { sweep } from "../../support/harness/sweep.ts";

const parse = (text: string) => parseOperation(parseSexp(text)).operation;

test.each([
  '(schedule "w/" "clock" "v" (delay 5) (unique "id"))',
  '(do (take "w/" "clock" "r/" (delay 5) (limit 0)))',
  '(admit "k" 100 60000 (cost 2))',
  '(if (not (or (= (count (range "a")) 2))) (get "k"))',
])("%s survives an encoding round trip and requires level 2", (text) => {
  const operation = operationSchema.decode(operationSchema.encode(parse(text)))!;
  expect([formatSexp(operationToSexp(operation)), levelOfOperation(operation)]).toEqual([text, 2]);
});

test.each([
  '(schedule "w/" "clock" "v" (rank 0))',
  '(schedule "w/" "clock" "v" (delay 5) (arrival "-a"))',
  '(do (take "w/" "clock" "r/" (ranked "p/")))',
  '(take "w/" "clock" "r/" (label ""))',
  '(do (admit "k" 100 60000 (look)))',
  '(admit "k" 100 60000 (cost 2) (refund))',
])("%s survives an encoding round trip and requires level 3", (text) => {
  const operation = operationSchema.decode(operationSchema.encode(parse(text)))!;
  expect([formatSexp(operationToSexp(operation)), levelOfOperation(operation)]).toEqual([text, 3]);
});

test.each([
  [`(schedule "w/" "clock" "v" (rank ${2 ** 32}))`, "number-out-of-range"],
  [`(take "w/" "clock" "r/" (label "${"l".repeat(201)}"))`, "key-too-long"],
  ['(schedule "w/" "" "v")', "key-empty"],
  [`(take "w/" "clock" "${"r".repeat((3 << 19) - 20)}")`, "key-too-long"],
  ['(do (take "w/" "clock" "r/" (limit 1001)))', "limit-out-of-range"],
])("invalid step %# is rejected", (text, reason) => {
  expect(validateOperation(parse(text))).toBe(reason);
});

test.each(sweep({ sample: [1], whole: [1, 2, 3, 4, 5, 6] }))(
  "a sliding window with more calls than it can record never exceeds its limit, and delays calls by at most 1/63 of its length (seed %d)",
  (seed) => {
    const random = seededRandom(seed);
    const [limit, windowMs] = [700 + random.below(200), 10_000 + random.below(2000)];
    // The model remembers every admitted call.
    const admitted: { at: number; cost: number }[] = [];
    const roomAfter = (time: number): number =>
      admitted.reduce((room, { at, cost }) => (at > time ? room - cost : room), limit);
    let value: Uint8Array | null = null;
    let [refusals, recordedMax] = [0, 0];
    for (let now = 0; now < 2.5 * windowMs; now += random.below([3, 30, 150][random.below(3)])) {
      const cost = 1 + random.below(random.below(10) === 0 ? 30 : 3);
      const stored = value && { value, elapsedMs: now - admitted.at(-1)!.at };
      const result = admit({ limit, windowMs, cost }, stored, 3);
      const { remaining, retryAfterMs } = result.reply;
      if (result.value === null) {
        refusals += 1;
        expect(remaining).toBeLessThan(cost);
        expect(roomAfter(now + retryAfterMs - windowMs)).toBeGreaterThanOrEqual(cost);
      } else {
        admitted.push({ at: now, cost });
        value = result.value;
        recordedMax = Math.max(recordedMax, new TextDecoder().decode(value).split(" ").length);
      }
      expect(remaining).toBeLessThanOrEqual(roomAfter(now - windowMs));
      expect(remaining).toBeGreaterThanOrEqual(Math.max(0, roomAfter(now - (windowMs * 64) / 63)));
    }
    expect(refusals).toBeGreaterThan(0);
    expect(recordedMax).toBe(admissionsMax);
  },
);

test.each([
  ['(schedule "w/" "clock" "v" (unique "id"))', 2 + 5 + 1 + 2],
  ['(take "w/" "clock" "r/")', 2 + 5 + 2],
])("the keys, prefixes and value of %s count as %d bytes of a request", (text, bytes) => {
  expect(payloadBytes(parse(text), storeLimits)).toBe(bytes);
});
