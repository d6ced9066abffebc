/**
 * Feeds random and corrupted message bodies, datagrams and packets to the protocol code.
 * This is a short version of `bun run verify fuzz`.
 */

import { expect, test } from "bun:test";
import { decodeCommand, encodeCommand } from "../../../src/operations/encoding.ts";
import { testTargets } from "../../support/fuzz/sample.ts";
import { codecOf, messagepack, messages } from "../../support/fuzz/targets/messages.ts";
import { datagrams, streams } from "../../support/fuzz/targets/transport.ts";
import { put, samples } from "./samples.ts";

testTargets([messagepack, 500], [messages, 1500], [datagrams, 100], [streams, 150]);

test("a message body is rejected if it is truncated or has an extra byte", () => {
  const bodies = samples.map(({ kind, body }) => ({
    decode: (bytes: Uint8Array) => codecOf(kind).decode(bytes),
    body,
  }));
  for (const { decode, body } of [...bodies, { decode: decodeCommand, body: encodeCommand(put) }]) {
    expect(decode(body)).not.toBeNull();
    for (let length = 0; length < body.length; length++)
      expect(decode(body.slice(0, length))).toBeNull();
    for (const extra of [0, 1, 0xc0]) expect(decode(new Uint8Array([...body, extra]))).toBeNull();
  }
});
