/**
 * Tests the handling of code signatures on a small Mach-O file. `bun run verify platforms` does the
 * same with real executables, and with a signature made by Apple's tools.
 */
import { expect, test } from "bun:test";
import { createHash } from "node:crypto";
import { checkSignature, startableOnMac } from "../../scripts/build/mac-signature.ts";

const codeBytes = 5000;
const linkEditAt = 4096;

/** Creates a file with two pages, a __LINKEDIT segment and, if `isSigned`, an ad hoc signature. */
function machO(isSigned) {
  const signature = Buffer.alloc(isSigned ? 20 + 44 + 2 * 32 : 0);
  const code = Buffer.alloc(codeBytes).fill("code", 200);
  code.writeUInt32LE(0xfeedfacf, 0);
  code.writeUInt32LE(isSigned ? 2 : 1, 16);
  code.writeUInt32LE(isSigned ? 88 : 72, 20);
  code.writeUInt32LE(0x19, 32);
  code.writeUInt32LE(72, 36);
  code.write("__LINKEDIT", 40);
  code.writeUInt32LE(linkEditAt, 72);
  code.writeUInt32LE(codeBytes + signature.length - linkEditAt, 80);
  if (!isSigned) return code;
  for (const [at, word] of [0x1d, 16, codeBytes, signature.length].entries())
    code.writeUInt32LE(word, 104 + 4 * at);
  const index = [0xfade0cc0, signature.length, 1, 0, 20];
  const directory = [0xfade0c02, 108, 0x20001, 2, 44, 0, 0, 2, codeBytes, 0x2002000c, 0];
  for (const [at, word] of [...index, ...directory].entries())
    signature.writeUInt32BE(word, 4 * at);
  for (const page of [0, 1]) {
    const hash = createHash("sha256").update(code.subarray(4096 * page, 4096 * (page + 1)));
    hash.digest().copy(signature, 64 + 32 * page);
  }
  return Buffer.concat([code, signature]);
}

test("a valid signature is kept", () => {
  for (const cpu of ["x64", "arm64"]) expect(startableOnMac(machO(true), cpu)).toEqual(machO(true));
});

test.each([300, codeBytes - 1])("a change to byte %d invalidates the signature", (offset) => {
  const [changed, unsigned] = [machO(true), machO(false)];
  for (const file of [changed, unsigned]) file[offset] = 0;
  expect(checkSignature(changed)).toBe("invalid");
  expect(startableOnMac(changed, "x64")).toEqual(unsigned);
  expect(startableOnMac(changed, "arm64")).toBeNull();
});

test("only an Intel Mac starts an unsigned executable", () => {
  expect(startableOnMac(machO(false), "x64")).toEqual(machO(false));
  expect(startableOnMac(machO(false), "arm64")).toBeNull();
});
