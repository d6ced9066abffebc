/** Tests how the body of a JSON API request is split into messages. */
import { expect, test } from "bun:test";
import { JsonValueReader } from "../../../src/gateway/etcd/json-values.ts";

test("a body yields the same messages and sizes regardless of the chunk length", () => {
  const messages = [{ a: '}\\"' }, { b: [1, {}] }, {}];
  const body = Buffer.from(messages.map((message) => JSON.stringify(message)).join(""));
  for (let length = 1; length <= body.length; length++) {
    const reader = new JsonValueReader();
    const seen = [];
    for (let at = 0; at < body.length; at += length)
      for (const value of reader.read(body.subarray(at, at + length)))
        seen.push([value, reader.lastBytes]);
    expect(seen).toEqual(messages.map((message) => [message, JSON.stringify(message).length]));
  }
});

test("the size limit applies to each message, no matter how many chunks it spans", () => {
  const reader = new JsonValueReader();
  const read = (text: string) => [...reader.read(Buffer.from(text))];
  const mebibyte = "x".repeat(1 << 20);
  for (let count = 0; count < 4; count++) expect(read(`["${mebibyte}"]`)).toHaveLength(1);
  read(`["${mebibyte}`);
  read(mebibyte);
  expect(() => read(mebibyte)).toThrow("too large");
});
