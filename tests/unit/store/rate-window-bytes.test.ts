/**
 * Tests how "admit" reads and writes a rate limit's value. A client can put any bytes into the key,
 * so the parser is compared with the format's definition as regular expressions.
 */
import { expect, test } from "bun:test";
import { fromBinaryString, toBinaryString } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { storeLimits } from "../../../src/operations/limits.ts";
import { admit, windowsMax } from "../../../src/operations/rate-window.ts";

const windowMs = 5000;

/** Returns the well-formed value that holds the admissions of `text` after `elapsedMs`. */
function normalize(text: string, elapsedMs: number, hasLengths: boolean): string {
  const windows = (hasLengths ? text.split("|", windowsMax) : [text]).flatMap((part) => {
    const stated = hasLengths ? Number(/\/(\d{1,13})$/.exec(part)?.[1] ?? windowMs) : windowMs;
    const lengthMs = Math.min(stated, storeLimits.leaseMsMax);
    const pairs = [...part.matchAll(/(\d{1,15}):(\d{1,15})/g)]
      .filter(([, age]) => Number(age) + elapsedMs < lengthMs)
      .map(([, age, cost]) => `${Number(age) + elapsedMs}:${Number(cost)}`);
    return pairs.length === 0 ? [] : [pairs.join(" ") + (hasLengths ? `/${lengthMs}` : "")];
  });
  return windows.join("|");
}

const pieces = [
  ...["0", "1", "9", "10", "4999", "5000", "0".repeat(12), "9".repeat(13), "9".repeat(15)],
  ...[
    ":",
    ":",
    ":",
    " ",
    "/",
    "|",
    "7:1 ",
    "99:100",
    "/5000|",
    "1:1|",
    "limit=3 ",
    "\n",
    ";",
    "\xb1",
  ],
];

test.each([2, 3])("at level %i, any value is read and written as the format defines", (level) => {
  const random = seededRandom(level);
  // A refund of nothing writes the windows back as they were read.
  const step = { limit: 10, windowMs, cost: 0, mode: "refund" } as const;
  for (let round = 0; round < 20_000; round++) {
    const parts = Array.from({ length: random.below(40) }, () => random.below(pieces.length));
    const text = parts.map((at) => pieces[at]).join("");
    const elapsedMs = random.below(3);
    const expected = normalize(text, elapsedMs, level >= 3);
    // In a key with all its windows in use, the step may lengthen one of them.
    if (expected.split("|").length === windowsMax) continue;
    const { value } = admit(step, { value: fromBinaryString(text), elapsedMs }, level);
    expect([text, toBinaryString(value!)]).toEqual([text, expected]);
  }
});

test("a value with far more admissions than a window keeps is written back whole", () => {
  const text = `${Array(5000).fill("5:1").join(" ")}/${windowMs}`;
  const step = { limit: 10, windowMs, cost: 0, mode: "refund" } as const;
  const { value } = admit(step, { value: fromBinaryString(text), elapsedMs: 0 }, 3);
  expect(toBinaryString(value!)).toBe(text);
});

test("the value for a queue starts with its limit, and windows beyond the maximum are dropped", () => {
  const windows = Array.from({ length: windowsMax + 1 }, (_, at) => `5:1/${windowMs + at}`);
  const stored = { value: fromBinaryString(`limit=3 ${windows.join("|")}`), elapsedMs: 0 };
  const { value } = admit({ limit: 10, windowMs, cost: 2 }, stored, 4, true);
  const others = windows.slice(1, windowsMax).join("|");
  expect(toBinaryString(value!)).toBe(`limit=10 5:1 0:2/${windowMs}|${others}`);
});
