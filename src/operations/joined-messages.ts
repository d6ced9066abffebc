/**
 * Owns the format in which several messages of one channel travel and are stored as one write.
 *
 * A "publish" operation has a `count` and a `value`. The value holds the lengths of all messages but
 * the last, each as a little-endian u32, followed by the messages. A lone message is therefore its
 * own value.
 *
 * The store records the operation like any message, as a put and a delete (channel-keys.ts). The
 * put of several messages has their count as its `version`, and its own revision as `created`. No
 * other write can look like that, because a key's first version is 1.
 */

import { must } from "../base/assert.ts";
import { noRevision } from "../base/ids.ts";
import { readU32, writeU32 } from "../base/little-endian.ts";
import { isChannelKey } from "./channel-keys.ts";
import { type KeyVersion, noLease } from "./command.ts";

/**
 * The limits of a write with more than one message. `bytesMax` counts the channel's key once for
 * each message, so that it also bounds the events into which a watch splits the write.
 */
export const joinLimits = { messagesMax: 256, bytesMax: 100 << 10 } as const;

export type JoinedMessages = { readonly count: number; readonly value: Uint8Array };

const lengthBytes = 4;
const headerBytesOf = (count: number): number => lengthBytes * (count - 1);

/** Returns true if `count` messages with a total length of `bytes` may share a write. */
export const canJoin = (key: string, count: number, bytes: number): boolean =>
  count <= joinLimits.messagesMax && count * key.length + bytes <= joinLimits.bytesMax;

export function joinMessages(messages: readonly Uint8Array[]): JoinedMessages {
  const count = messages.length;
  if (count === 1) return { count, value: messages[0]! };
  let end = headerBytesOf(count);
  const value = new Uint8Array(messages.reduce((sum, { length }) => sum + length, end));
  for (let at = 0; at < count; at++) {
    const message = messages[at]!;
    if (at < count - 1) writeU32(value, lengthBytes * at, message.length);
    value.set(message, end);
    end += message.length;
  }
  return { count, value };
}

/** Returns true if the value has the format that `count` announces, and is within the limits. */
export function isWellJoined(key: string, { count, value }: JoinedMessages): boolean {
  if (count === 1) return true;
  let end = headerBytesOf(count);
  if (count < 1 || end > value.length || !canJoin(key, count, value.length - end)) return false;
  for (let at = 0; at < count - 1; at++) end += readU32(value, lengthBytes * at);
  return end <= value.length;
}

/** Returns views of the messages, or null if the value is malformed. */
export function splitMessages(key: string, joined: JoinedMessages): Uint8Array[] | null {
  if (!isWellJoined(key, joined)) return null;
  const { count, value } = joined;
  const messages: Uint8Array[] = [];
  let from = headerBytesOf(count);
  for (let at = 0; at < count - 1; at++) {
    const to = from + readU32(value, lengthBytes * at);
    messages.push(value.subarray(from, to));
    from = to;
  }
  messages.push(value.subarray(from));
  return messages;
}

/** Returns true if a version is the put of several messages. */
export const isJoined = ({ key, value, version, created, revision }: KeyVersion): boolean =>
  version > 1 && created === revision && value !== null && isChannelKey(key);

/** Returns the messages in the put of a message or of several, or null if they are malformed. */
export function messagesOfPut(put: KeyVersion): Uint8Array[] | null {
  const value = must(put.value, "a put has a value");
  return isJoined(put) ? splitMessages(put.key, { count: put.version, value }) : [value];
}

/**
 * Returns the changes that a joined put stands for: a put for each message, with deletes between
 * them. The last delete is the change that follows the joined put. Any other change, or a malformed
 * one, stands for itself.
 */
export function splitChange(change: KeyVersion): KeyVersion[] {
  const messages = isJoined(change) ? messagesOfPut(change) : null;
  if (messages === null) return [change];
  const deletion = { ...change, value: null, created: noRevision, version: 0, lease: noLease };
  const changes: KeyVersion[] = [];
  for (const value of messages) changes.push({ ...change, value, version: 1 }, deletion);
  changes.pop();
  return changes;
}
