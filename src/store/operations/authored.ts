/**
 * The header that a leader puts before the command of a principal (feature level 2). A client cannot send it, so it cannot choose its author.
 *
 *    0  u8   0xc1, which begins no MessagePack value     1  u8  1: an operator has sent it on behalf of the principal; otherwise 0
 *    2  u48  serial of the principal (access-table.ts)
 *    8  u16  length of its name     10  u16  length of `KeyInfo.child`; 0: none
 *   12       name as UTF-8, child, and the command as the client has encoded it
 */
import { concat, decodeUtf8, emptyBytes, encodeUtf8 } from "../../base/bytes.ts";
import { readU16, readU48, writeU16, writeU48 } from "../../base/little-endian.ts";

export type Author = {
  readonly serial: number;
  /** For readers of the log. The store uses the serial. */
  readonly name: string;
  readonly child: Uint8Array | null;
  readonly isOnBehalf: boolean;
};

const marker = 0xc1;
const fixedBytes = 12;

export const hasAuthor = (command: Uint8Array): boolean => command[0] === marker;

/** Where the command of the client begins. */
export const commandOffset = (command: Uint8Array): number =>
  hasAuthor(command) && command.length >= fixedBytes
    ? fixedBytes + readU16(command, 8) + readU16(command, 10)
    : 0;

/** The serial, if the holder of a named key has sent the command itself; otherwise 0. */
export const directSerial = (command: Uint8Array): number =>
  command[1] === 0 && readU16(command, 10) === 0 ? readU48(command, 2) : 0;

export function encodeAuthor({ serial, name, child, isOnBehalf }: Author): Uint8Array {
  const fixed = new Uint8Array(fixedBytes);
  const nameBytes = encodeUtf8(name);
  fixed[0] = marker;
  fixed[1] = isOnBehalf ? 1 : 0;
  writeU48(fixed, 2, serial);
  writeU16(fixed, 8, nameBytes.length);
  writeU16(fixed, 10, child?.length ?? 0);
  return concat([fixed, nameBytes, child ?? emptyBytes]);
}

/** `header`: from `encodeAuthor`. */
export function withAuthor(header: Uint8Array, command: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(header.length + command.length);
  bytes.set(header);
  bytes.set(command, header.length);
  return bytes;
}

/** Returns null if the header is malformed. */
export function decodeAuthor(command: Uint8Array): Author | null {
  const end = commandOffset(command);
  if (end === 0 || end > command.length || command[1]! > 1) return null;
  const childAt = fixedBytes + readU16(command, 8);
  const name = decodeUtf8(command.subarray(fixedBytes, childAt));
  const child = childAt === end ? null : Uint8Array.from(command.subarray(childAt, end));
  if (name === null) return null;
  return { serial: readU48(command, 2), name, child, isOnBehalf: command[1] === 1 };
}
