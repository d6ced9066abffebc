/** Splitting the body of a request to the JSON API into its messages. */
import { expect, test } from "bun:test";
import { JsonValueReader } from "../../../src/gateway/etcd/json-values.ts";

test("a stream has the same messages and sizes in chunks of any length", () => {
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

test("the size limit applies to each message, however many chunks it has", () => {
  const reader = new JsonValueReader();
  const read = (text: string) => [...reader.read(Buffer.from(text))];
  const mebibyte = "x".repeat(1 << 20);
  for (let count = 0; count < 4; count++) expect(read(`["${mebibyte}"]`)).toHaveLength(1);
  read(`["${mebibyte}`);
  read(mebibyte);
  expect(() => read(mebibyte)).toThrow("too large");
});
