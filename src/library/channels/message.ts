/** Turns the writes that a subscription receives, from a watch or from a list, into messages. */

import type { Revision } from "../../base/ids.ts";
import { decodeValue, parseJson } from "../entry.ts";
import { formatMessageId } from "./message-id.ts";

/** A message that a subscription has received. */
export type Message = {
  /** The name of the channel on which the message was published. */
  readonly channel: string;
  /**
   * Pass it as `after` to resume with the next message. It is a short, opaque string that needs no
   * escaping in a URL or a header. Undefined if the message was published without `keepMs`.
   */
  readonly id: string | undefined;
  /** The message as raw bytes. No other result shares their buffer. */
  readonly bytes: Uint8Array;
  /** Decodes the message as UTF-8. */
  text(): string;
  /** Parses the message as JSON, like the `json` of an `Entry`. */
  json<T = unknown>(): T;
};

/** @internal Consecutive messages of one write. */
export type ReceivedWrite = {
  readonly channel: string;
  readonly views: readonly Uint8Array[];
  /** False if there is only one view, and nothing else uses its buffer. */
  readonly isShared: boolean;
  readonly revision: Revision;
  /** The position of the first view among all messages of the write. */
  readonly firstIndex: number;
  /** The origin in the messages' IDs (message-id.ts), or null if they have no IDs. */
  readonly origin: string | null;
};

/** @internal The bytes are copied if other messages or other watches can share their buffer. */
export function messageAt(write: ReceivedWrite, at: number): Message {
  const { channel, views, revision, firstIndex, origin } = write;
  const bytes = write.isShared ? views[at]!.slice() : views[at]!;
  const id =
    origin === null ? undefined : formatMessageId({ revision, index: firstIndex + at, origin });
  const text = (): string => decodeValue(bytes);
  const json = <T>(): T => parseJson(decodeValue(bytes)) as T;
  return { channel, id, bytes, text, json };
}
