/**
 * Mutates JSON values while keeping the text valid JSON, so that the code that runs after
 * `JSON.parse` sees every type in every position.
 */
import type { Random } from "../../../src/base/random.ts";
import { anyOf, anySize, floodBytes, oneIn, pick } from "./mutate.ts";

export const jsonTokens = [
  ...'{}[]",:\\ \n\r0-',
  "\\u",
  "\\ud800",
  "null",
  "1e999",
  '"kvs":[',
  '{"a":',
  "[]",
];

const values = [
  ...[
    "null",
    "true",
    "0",
    "-1",
    "0.5",
    "1e999",
    "281474976710656",
    "9223372036854775807",
    "[]",
    "{}",
    "[null]",
  ],
  ...['""', '"0"', '"x"', '"YQ=="', '"YQ"', '"\\ud800"', '"-9223372036854775809"', '"rusty-boat"'],
  ...[
    '{"b64":"YQ=="}',
    '{"b64":7}',
    '{"toString":0}',
    '{"__proto__":{"key":1}}',
    '[{"toString":0}]',
  ],
];

function anyJson(random: Random): string {
  if (!oneIn(random, 8)) return pick(random, values);
  const count = floodBytes(random);
  return anyOf(
    random,
    () => `${"[".repeat(count)}${"]".repeat(count)}`,
    () => `${'{"a":'.repeat(count >> 2)}0${"}".repeat(count >> 2)}`,
    () => `"${pick(random, ["YWFh", "a", "\\n", " "]).repeat(count)}"`,
    () => "9".repeat(anySize(random, 1000)),
  );
}

/** Serializes a value as JSON, replacing or omitting about one in every `rarity` nested values. */
export function stringifyWithDamage(random: Random, value: unknown, rarity: number): string {
  if (oneIn(random, rarity)) return anyJson(random);
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const stringify = (inner: unknown): string => stringifyWithDamage(random, inner, rarity);
  if (Array.isArray(value)) return `[${value.map(stringify).join(",")}]`;
  const kept = Object.entries(value).filter(() => !oneIn(random, 2 * rarity));
  return `{${kept.map(([name, inner]) => `${JSON.stringify(name)}:${stringify(inner)}`).join(",")}}`;
}
