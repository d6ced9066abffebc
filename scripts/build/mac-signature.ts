/**
 * Checks and removes the code signature of a macOS executable (a 64-bit Mach-O file).
 *
 * Bun signs its output for arm64, where macOS requires a signature. For x64, it leaves the signature
 * of its own runtime in place, which no longer matches the file. macOS kills a program whose
 * signature is invalid, but runs an x64 program that has none.
 *
 * The header and the load commands are little-endian, and the signature is big-endian. The layouts
 * are those of Apple's `mach-o/loader.h` and `kern/cs_blobs.h`.
 */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";

const header = { magic: 0xfeedfacf, countAt: 16, commandBytesAt: 20, bytes: 32 } as const;
const commandTypes = { segment: 0x19, signature: 0x1d } as const;
const segment = { nameAt: 8, fileOffsetAt: 40, fileBytesAt: 48 } as const;
const codeDirectory = {
  magic: 0xfade0c02,
  hashesAt: 16,
  pageCountAt: 28,
  codeBytesAt: 32,
  hashBytesAt: 36,
  hashTypeAt: 37,
  pageShiftAt: 39,
} as const;
const hashNames: Readonly<Record<number, string>> = { 1: "sha1", 2: "sha256" };

type LoadCommand = { readonly type: number; readonly bytes: Buffer };

/** Returns the load commands, as views of `file`. */
function loadCommands(file: Buffer): readonly LoadCommand[] {
  assert.equal(file.readUInt32LE(0), header.magic, "this is not a 64-bit Mach-O file");
  let offset: number = header.bytes;
  return Array.from({ length: file.readUInt32LE(header.countAt) }, () => {
    const bytes = file.subarray(offset, offset + file.readUInt32LE(offset + 4));
    offset += bytes.length;
    return { type: bytes.readUInt32LE(0), bytes };
  });
}

/** Returns true if `directory` has the right hash for every page of `code`. */
function coversCode(directory: Buffer, code: Buffer): boolean {
  const pageBytes = 2 ** directory.readUInt8(codeDirectory.pageShiftAt);
  const pageCount = directory.readUInt32BE(codeDirectory.pageCountAt);
  const hashBytes = directory.readUInt8(codeDirectory.hashBytesAt);
  const hashName = hashNames[directory.readUInt8(codeDirectory.hashTypeAt)];
  const hashes = directory.subarray(directory.readUInt32BE(codeDirectory.hashesAt));
  if (directory.readUInt32BE(codeDirectory.codeBytesAt) !== code.length) return false;
  if (hashName === undefined || pageCount !== Math.ceil(code.length / pageBytes)) return false;
  for (let page = 0; page < pageCount; page++) {
    const content = code.subarray(page * pageBytes, (page + 1) * pageBytes);
    const stored = hashes.subarray(page * hashBytes, (page + 1) * hashBytes);
    if (!createHash(hashName).update(content).digest().equals(stored)) return false;
  }
  return true;
}

/** Compares the signature's page hashes with the file. Certificates are not checked. */
export function checkSignature(file: Buffer): "valid" | "invalid" | "unsigned" {
  const command = loadCommands(file).find(({ type }) => type === commandTypes.signature);
  if (command === undefined) return "unsigned";
  const start = command.bytes.readUInt32LE(8);
  const signature = file.subarray(start);
  const directories = Array.from({ length: signature.readUInt32BE(8) }, (_, index) =>
    signature.subarray(signature.readUInt32BE(16 + 8 * index)),
  ).filter((blob) => blob.readUInt32BE(0) === codeDirectory.magic);
  const code = file.subarray(0, start);
  const isValid = directories.length > 0 && directories.every((one) => coversCode(one, code));
  return isValid ? "valid" : "invalid";
}

/** Returns a copy of a signed file without its signature, which must be the end of the file. */
export function withoutSignature(signed: Buffer): Buffer {
  const file = Buffer.from(signed);
  const commands = loadCommands(file);
  const last = commands.at(-1)!;
  assert.equal(last.type, commandTypes.signature, "the signature is not the last load command");
  const start = last.bytes.readUInt32LE(8);
  assert.equal(start + last.bytes.readUInt32LE(12), file.length, "data follows the signature");
  const { bytes: linkEdit } = commands.find(
    ({ type, bytes }) =>
      type === commandTypes.segment && bytes.includes("__LINKEDIT\0", segment.nameAt),
  )!;
  const remainingBytes = BigInt(start) - linkEdit.readBigUInt64LE(segment.fileOffsetAt);
  linkEdit.writeBigUInt64LE(remainingBytes, segment.fileBytesAt);
  file.writeUInt32LE(commands.length - 1, header.countAt);
  const commandBytes = file.readUInt32LE(header.commandBytesAt) - last.bytes.length;
  file.writeUInt32LE(commandBytes, header.commandBytesAt);
  last.bytes.fill(0);
  return file.subarray(0, start);
}

/**
 * Returns the executable in a form that macOS starts on the given CPU. Returns null if there is no
 * such form, because an arm64 executable lacks a valid signature.
 */
export function startableOnMac(file: Buffer, cpu: "x64" | "arm64"): Buffer | null {
  const state = checkSignature(file);
  if (state === "valid") return file;
  if (cpu === "arm64") return null;
  return state === "unsigned" ? file : withoutSignature(file);
}
