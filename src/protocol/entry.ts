/**
 * Encodes and decodes log entries. The format is the same in datagrams and in the journal.
 *
 * ```
 * ENTRY, version 1. All integers are little-endian.
 *    0  u48  index, at least 1
 *    6  u48  term, at least 1
 *   12  u48  cluster time in milliseconds
 *   18  u8   kind: 1 noop, 2 command, 3 configuration, 4 level
 *   19  u8   0
 *   20  u32  body length
 *   24       body, depending on the kind: empty, an encoded command (command.ts), a
 *            CONFIGURATION, or a feature level (u16, at least 2)
 *
 * CONFIGURATION
 *    0  u16  number of voters
 *    2  u16  number of outgoing voters
 *    4  u16  number of learners
 *    6  u16  IDs of the voters, then the outgoing voters, then the learners
 *            The rest is a MEMBER for each member whose address or incarnation is known, and
 *            for each former member whose incarnation is known, sorted by ID.
 *
 * MEMBER
 *    0  u16  ID
 *    2  u48  incarnation, or 0 if unknown
 *    8  u16  port, or 0 if the address is unknown
 *   10  u8   length of the host, or 0 if the port is 0
 *   11       host, in ASCII
 * ```
 *
 * An entry is valid if its index and term are at least 1, its kind is known, byte 19 is 0, and its
 * body is within both the given bytes and the size limit. A noop must have an empty body. A
 * configuration must fill its body exactly, and each ID list must be ascending with IDs of at
 * least 1. A former member's MEMBER must have an incarnation and no address.
 */

import { assert, unreachable } from "../base/assert.ts";
import { fromBinaryString, toBinaryString } from "../base/bytes.ts";
import type { LogIndex, NodeId, Term } from "../base/ids.ts";
import { featureLevel, idLimits, isNodeId, isUint48, millis, nodeId } from "../base/ids.ts";
import { readU16, readU32, readU48, writeU16, writeU32, writeU48 } from "../base/little-endian.ts";
import { firstLevel } from "../machine/feature-level.ts";
import type { Configuration, Entry, MemberInfo } from "../raft/types.ts";

export const entryLimits = {
  /** Size of the largest command: 3 MiB of keys and values, plus their headers. */
  bodyBytesMax: 9 << 19,
  firstLevelBytesMax: (1 << 20) + (1 << 16),
} as const;

const entryHeaderBytes = 24;

const configurationHeaderBytes = 6;
const kindCodes = { noop: 1, command: 2, configuration: 3, level: 4 } as const;
const levelBytes = 2;

/** Returns the entry's encoded size in bytes. */
export const entryBytes = (entry: Entry): number => entryHeaderBytes + bodyBytes(entry);

/**
 * Writes the entry and returns the offset after it. `target` must have `entryBytes(entry)` bytes
 * available at `offset`.
 */
export function writeEntry(entry: Entry, target: Uint8Array, offset: number): number {
  const length = bodyBytes(entry);
  const next = offset + entryHeaderBytes + length;
  assert(entry.index >= 1, "log indexes start at 1");
  assert(entry.term >= 1, "terms of entries start at 1");
  assert(isUint48(entry.time), "the time of an entry is an integer below 2^48");
  assert(
    length <= entryLimits.bodyBytesMax,
    "the size of a command is checked before it is proposed",
  );
  assert(next <= target.length, "the entry fits into the target");
  writeU48(target, offset, entry.index);
  writeU48(target, offset + 6, entry.term);
  writeU48(target, offset + 12, entry.time);
  target[offset + 18] = kindCodes[entry.kind];
  target[offset + 19] = 0;
  writeU32(target, offset + 20, length);
  if (entry.kind === "command") target.set(entry.body, offset + entryHeaderBytes);
  if (entry.kind === "configuration") {
    writeConfiguration(entry.body, target, offset + entryHeaderBytes);
  }
  if (entry.kind === "level") writeU16(target, offset + entryHeaderBytes, entry.body);
  return next;
}

/** Returns the offset just past the entry at `offset`, which must be valid. */
export const entryEnd = (bytes: Uint8Array, offset: number): number =>
  offset + entryHeaderBytes + readU32(bytes, offset + 20);

/** Returns the entry at `offset`, or null if it is malformed or extends beyond `end`. */
export function readEntry(bytes: Uint8Array, offset: number, end: number): Entry | null {
  const bodyAt = offset + entryHeaderBytes;
  if (offset < 0 || end > bytes.length || bodyAt > end) return null;
  const indexNumber = readU48(bytes, offset);
  const termNumber = readU48(bytes, offset + 6);
  const length = readU32(bytes, offset + 20);
  const next = bodyAt + length;
  if (indexNumber === 0 || termNumber === 0 || bytes[offset + 19] !== 0) return null;
  if (length > entryLimits.bodyBytesMax || next > end) return null;
  const index = indexNumber as LogIndex;
  const term = termNumber as Term;
  const time = millis(readU48(bytes, offset + 12));
  switch (bytes[offset + 18]) {
    case kindCodes.noop:
      return length === 0 ? { index, term, time, kind: "noop", body: null } : null;
    case kindCodes.command:
      return { index, term, time, kind: "command", body: bytes.slice(bodyAt, next) };
    case kindCodes.configuration: {
      const body = readConfiguration(bytes, bodyAt, next);
      return body === null ? null : { index, term, time, kind: "configuration", body };
    }
    case kindCodes.level: {
      const level = length === levelBytes ? readU16(bytes, bodyAt) : 0;
      if (level <= firstLevel) return null;
      return { index, term, time, kind: "level", body: featureLevel(level) };
    }
    default:
      return null;
  }
}

/** Returns the configuration's encoded size in bytes. */
export const configurationBytes = (configuration: Configuration): number =>
  configurationHeaderBytes +
  2 *
    (configuration.voters.length + configuration.outgoing.length + configuration.learners.length) +
  memberInfoBytes(configuration.memberInfo ?? []);

/** Writes the configuration and returns the offset after it. */
export function writeConfiguration(
  configuration: Configuration,
  target: Uint8Array,
  offset: number,
): number {
  const { voters, outgoing, learners } = configuration;
  assert(
    offset + configurationBytes(configuration) <= target.length,
    "the configuration fits into the target",
  );
  writeU16(target, offset, voters.length);
  writeU16(target, offset + 2, outgoing.length);
  writeU16(target, offset + 4, learners.length);
  let at = offset + configurationHeaderBytes;
  for (const list of [voters, outgoing, learners]) {
    for (const id of list) {
      writeU16(target, at, id);
      at += 2;
    }
  }
  return writeMemberInfo(configuration.memberInfo ?? [], target, at);
}

/**
 * Reads a configuration that must fill the bytes from `offset` to `end` exactly. Returns null if it
 * is malformed.
 */
export function readConfiguration(
  bytes: Uint8Array,
  offset: number,
  end: number,
): Configuration | null {
  const idsAt = offset + configurationHeaderBytes;
  if (offset < 0 || end > bytes.length || idsAt > end) return null;
  const outgoingAt = idsAt + 2 * readU16(bytes, offset);
  const learnersAt = outgoingAt + 2 * readU16(bytes, offset + 2);
  const memberInfoAt = learnersAt + 2 * readU16(bytes, offset + 4);
  if (memberInfoAt > end) return null;
  const voters = readIds(bytes, idsAt, outgoingAt);
  const outgoing = readIds(bytes, outgoingAt, learnersAt);
  const learners = readIds(bytes, learnersAt, memberInfoAt);
  if (voters === null || outgoing === null || learners === null) return null;
  const groups = { voters, outgoing, learners };
  if (memberInfoAt === end) return groups;
  const memberInfo = readMemberInfo(bytes, memberInfoAt, end);
  if (memberInfo === null) return null;
  const members = new Set([...voters, ...outgoing, ...learners]);
  const isValid = memberInfo.every(
    ({ id, address, incarnation }) => members.has(id) || (address === null && incarnation !== null),
  );
  return isValid ? { ...groups, memberInfo } : null;
}

function bodyBytes(entry: Entry): number {
  switch (entry.kind) {
    case "noop":
      return 0;
    case "command":
      return entry.body.length;
    case "configuration":
      return configurationBytes(entry.body);
    case "level":
      return levelBytes;
    default:
      return unreachable(entry);
  }
}

function readIds(bytes: Uint8Array, offset: number, end: number): NodeId[] | null {
  const ids: NodeId[] = [];
  let idMin = 1;
  for (let at = offset; at < end; at += 2) {
    const id = readU16(bytes, at);
    if (id < idMin) return null;
    ids.push(nodeId(id));
    idMin = id + 1;
  }
  return ids;
}

const memberHeaderBytes = 11;
const hostBytesMax = 255;
/**
 * Matches a host as `parseAddress` returns it, which means that IPv6 addresses have no brackets.
 */
const hostPattern = /^[^\s[\]]+$/;

function memberInfoBytes(members: readonly MemberInfo[]): number {
  let bytes = 0;
  for (const { address } of members) bytes += memberHeaderBytes + (address?.host.length ?? 0);
  return bytes;
}

/**
 * Returns true if the host can be stored in a configuration entry. Addresses supplied by an
 * operator must pass this check before they are written to the log.
 */
export const isEncodableHost = (host: string): boolean =>
  host.length <= hostBytesMax && /^[!-~]+$/.test(host) && hostPattern.test(host);

/** Writes the member info and returns the offset after it. */
function writeMemberInfo(
  members: readonly MemberInfo[],
  target: Uint8Array,
  offset: number,
): number {
  let at = offset;
  for (const { id, address, incarnation } of members) {
    assert(incarnation !== 0, "an incarnation is 1 or more");
    assert((incarnation ?? 0) <= idLimits.uint48Max, "an incarnation fits into six bytes");
    assert(
      address === null || isEncodableHost(address.host),
      "a host is printable ASCII of at most 255 bytes",
    );
    writeU16(target, at, id);
    writeU48(target, at + 2, incarnation ?? 0);
    writeU16(target, at + 8, address?.port ?? 0);
    target[at + 10] = address?.host.length ?? 0;
    if (address !== null) target.set(fromBinaryString(address.host), at + memberHeaderBytes);
    at += memberHeaderBytes + (address?.host.length ?? 0);
  }
  return at;
}

/**
 * Decodes the member info between `offset` and `end`. Returns null if the data is malformed or does
 * not end exactly at `end`.
 */
function readMemberInfo(bytes: Uint8Array, offset: number, end: number): MemberInfo[] | null {
  const members: MemberInfo[] = [];
  let previousId = 0;
  for (let at = offset; at < end;) {
    if (at + memberHeaderBytes > end) return null;
    const id = readU16(bytes, at);
    const next = at + memberHeaderBytes + bytes[at + 10]!;
    if (!isNodeId(id) || id <= previousId || next > end) return null;
    const port = readU16(bytes, at + 8);
    const host = toBinaryString(bytes.subarray(at + memberHeaderBytes, next));
    if (port === 0 ? host !== "" : !isEncodableHost(host)) return null;
    const incarnation = readU48(bytes, at + 2);
    members.push({
      id,
      address: port === 0 ? null : { host, port },
      incarnation: incarnation === 0 ? null : incarnation,
    });
    previousId = id;
    at = next;
  }
  return members;
}
