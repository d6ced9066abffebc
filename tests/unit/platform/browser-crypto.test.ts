/** Compares the cipher that the library uses in browsers with the cipher that the nodes use. */
import { expect, test } from "bun:test";
import { createSecretKey } from "node:crypto";
import { concat } from "../../../src/base/bytes.ts";
import { createCipheriv, createDecipheriv } from "../../../src/platform/browser/node-crypto.ts";
import { cipherTagBytes, encrypt } from "../../../src/protocol/encryption.ts";

const bytesOf = (length: number): Uint8Array => Uint8Array.from({ length }, (_, at) => at + length);
const key = bytesOf(32);
const nonce = bytesOf(12);

function encryptAsNode(plaintext: Uint8Array): Uint8Array {
  const { ciphertext, tag } = encrypt(createSecretKey(key), nonce, plaintext);
  return concat([ciphertext, tag]);
}

function decrypt(sealed: Uint8Array): Uint8Array {
  const decipher = createDecipheriv("aes-256-gcm", key, nonce);
  decipher.setAuthTag(sealed.subarray(-cipherTagBytes));
  const plaintext = decipher.update(sealed.subarray(0, -cipherTagBytes));
  decipher.final();
  return plaintext;
}

test.each([0, 1, 16, 17, 60_000])(
  "%d bytes at an odd offset are encrypted and decrypted the same way as on a node",
  (length) => {
    const plaintext = bytesOf(length + 1).subarray(1);
    const cipher = createCipheriv("aes-256-gcm", key, nonce);
    const sealed = concat([cipher.update(plaintext), cipher.getAuthTag()]);
    expect(sealed).toEqual(encryptAsNode(plaintext));
    expect(decrypt(sealed)).toEqual(plaintext);
  },
);

test("a change to any byte is detected", () => {
  const sealed = encryptAsNode(bytesOf(20));
  for (const [at, byte] of sealed.entries())
    expect(() => decrypt(sealed.with(at, byte ^ 1))).toThrow("the datagram was changed");
});
