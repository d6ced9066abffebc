/**
 * The author header, which the leader prepends to a principal's command (feature level 2). Clients
 * cannot send this header, so they cannot choose the author of their commands.
 *
 * ```
 *  0  u8   0xc1, a byte that never starts a MessagePack value
 *  1  u8   1 if an operator sent the command on the principal's behalf, otherwise 0
 *  2  u48  serial of the principal (access-table.ts)
 *  8  u16  length of the principal's name
 * 10  u16  length of `KeyInfo.child`, or 0 if there is no child key
 * 12       the name in UTF-8, the child key, and the command as the client encoded it
 * ```
 */
import { concat, decodeUtf8, emptyBytes, encodeUtf8 } from "../base/bytes.ts";
import { readU16, readU48, writeU16, writeU48 } from "../base/little-endian.ts";

export type Author = {
  readonly serial: number;
  /**
   * The principal's name. It is included only for people who read the log, since the store
   * identifies the principal by `serial`.
   */
  readonly name: string;
  readonly child: Uint8Array | null;
  readonly isOnBehalf: boolean;
};

const marker = 0xc1;
const fixedBytes = 12;

export const hasAuthor = (command: Uint8Array): boolean => command[0] === marker;

/** Returns the offset at which the client's command starts, or 0 if there is no author header. */
export const commandOffset = (command: Uint8Array): number =>
  hasAuthor(command) && command.length >= fixedBytes
    ? fixedBytes + readU16(command, 8) + readU16(command, 10)
    : 0;

/**
 * Returns the serial number of the principal that sent the command with its own named key. Returns
 * 0 if the command was sent with a child key, or by another caller on the principal's behalf.
 */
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

/** Prepends `header`, the result of `encodeAuthor`, to a command. */
export function withAuthor(header: Uint8Array, command: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(header.length + command.length);
  bytes.set(header);
  bytes.set(command, header.length);
  return bytes;
}

/** Decodes the author header of a command. Returns null if the header is malformed. */
export function decodeAuthor(command: Uint8Array): Author | null {
  const end = commandOffset(command);
  if (end === 0 || end > command.length || command[1]! > 1) return null;
  const childAt = fixedBytes + readU16(command, 8);
  const name = decodeUtf8(command.subarray(fixedBytes, childAt));
  const child = childAt === end ? null : Uint8Array.from(command.subarray(childAt, end));
  if (name === null) return null;
  return { serial: readU48(command, 2), name, child, isOnBehalf: command[1] === 1 };
}
