/**
 * Tests the Noise handshake itself: against the public test vectors of the cacophony project, which
 * are used only if they are available in ../shared/oracles, and against arbitrary messages.
 */
import { expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { concat, emptyBytes, fromHex } from "../../../src/base/bytes.ts";
import {
  initiateNoise,
  noiseProtocolName,
  respondToNoise,
} from "../../../src/protocol/channel/noise.ts";
import { ephemeralKeyOf } from "../../../src/protocol/channel/x25519.ts";
import { encrypt } from "../../../src/protocol/encryption.ts";
import { fc } from "../../support/harness/properties.ts";
import { lacks } from "../../support/harness/skip.ts";

const vectorFile = `${import.meta.dir}/../../../../shared/oracles/noise-vectors.json`;

test.skipIf(
  lacks(
    "the Noise test vectors of github.com/haskell-cryptography/cacophony",
    existsSync(vectorFile),
  ),
)(
  `the handshake and the transport messages match the public vectors for ${noiseProtocolName}`,
  () => {
    const vectors = JSON.parse(readFileSync(vectorFile, "utf8")).vectors.filter(
      (vector) => vector.protocol_name === noiseProtocolName,
    );
    expect(vectors.length).toBeGreaterThan(0);
    for (const vector of vectors) {
      const [first, second, ...transport] = vector.messages;
      const secretsOf = (side: string) => ({
        prologue: fromHex(vector[`${side}_prologue`]),
        psk: fromHex(vector[`${side}_psks`][0]),
      });
      const keyOf = (side: string) => ephemeralKeyOf(fromHex(vector[`${side}_ephemeral`]));

      const initiator = initiateNoise(secretsOf("init"), keyOf("init"), fromHex(first.payload));
      expect(initiator.message.toHex()).toBe(first.ciphertext);
      const responder = respondToNoise(secretsOf("resp"), fromHex(first.ciphertext));
      expect(responder.payload.toHex()).toBe(first.payload);
      const answered = responder.finish(keyOf("resp"), fromHex(second.payload));
      expect(answered.message.toHex()).toBe(second.ciphertext);
      const finished = initiator.finish(fromHex(second.ciphertext));
      expect(finished.payload.toHex()).toBe(second.payload);

      for (const { session } of [answered, finished]) {
        expect(session.handshakeHash.toHex()).toBe(vector.handshake_hash);
        for (const [at, message] of transport.entries()) {
          const key = at % 2 === 0 ? session.toResponder : session.toInitiator;
          const nonce = new Uint8Array(12).with(11, Math.floor(at / 2));
          const { ciphertext, tag } = encrypt(key, nonce, fromHex(message.payload));
          expect(concat([ciphertext, tag]).toHex()).toBe(message.ciphertext);
        }
      }
    }
  },
);

const filled = (byte: number) => new Uint8Array(32).fill(byte);
const secrets = { prologue: Uint8Array.of(1), psk: filled(2) };
const [initiatorKey, responderKey] = [3, 4].map((byte) => ephemeralKeyOf(filled(byte)));

test("the first message is rejected if the pre-shared key or the prologue differs", () => {
  const { message } = initiateNoise(secrets, initiatorKey, emptyBytes);
  expect(respondToNoise(secrets, message)).not.toBeNull();
  expect(respondToNoise({ ...secrets, psk: filled(9) }, message)).toBeNull();
  expect(respondToNoise({ ...secrets, prologue: Uint8Array.of(9) }, message)).toBeNull();
});

test("a public key of low order is rejected by both sides", () => {
  for (const publicKey of [filled(0), filled(0).with(0, 1)]) {
    const weak = { publicKey, agree: () => filled(0) };
    const fromWeak = initiateNoise(secrets, weak, emptyBytes).message;
    expect(respondToNoise(secrets, fromWeak).finish(responderKey, emptyBytes)).toBeNull();
    const initiator = initiateNoise(secrets, initiatorKey, emptyBytes);
    const { message } = respondToNoise(secrets, initiator.message).finish(weak, emptyBytes);
    expect(initiator.finish(message)).toBeNull();
  }
});

test("altered and arbitrary messages are rejected, and the genuine answer still works afterward", async () => {
  const initiator = initiateNoise(secrets, initiatorKey, Uint8Array.of(5));
  const answer = respondToNoise(secrets, initiator.message).finish(responderKey, Uint8Array.of(6));
  const variantsOf = (message: Uint8Array) =>
    fc.oneof(
      fc
        .tuple(fc.nat(message.length - 1), fc.integer({ min: 1, max: 255 }))
        .map(([at, difference]) => message.with(at, message[at] ^ difference)),
      fc.nat(message.length - 1).map((length) => message.slice(0, length)),
      fc.uint8Array({ minLength: 1, maxLength: 4 }).map((extra) => concat([message, extra])),
      fc.uint8Array({ maxLength: 80, size: "max" }),
    );
  await fc.assert(
    fc.property(variantsOf(initiator.message), variantsOf(answer.message), (first, second) => {
      expect(respondToNoise(secrets, first)).toBeNull();
      expect(initiator.finish(second)).toBeNull();
    }),
    { numRuns: 300 },
  );
  expect(initiator.finish(answer.message).payload).toEqual(Uint8Array.of(6));
});
