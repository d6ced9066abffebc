/**
 * Owns the format of a message's ID: `REVISION-INDEX-ORIGIN`, with each number in base 36.
 *
 * INDEX is the message's position among those that share its write. ORIGIN is a checksum of the
 * store's ID and the channel's key, because other stores and channels use the same revisions.
 */

import { crc32OfText } from "../../base/checksum.ts";
import { isUint48, noStore, type Revision } from "../../base/ids.ts";
import type { StorePin } from "../../client/stores/known-store.ts";

/** @internal */
export type MessageId = {
  readonly revision: Revision;
  readonly index: number;
  readonly origin: string;
};

/** @internal `pin` must come from a request that has been answered. */
export const originOf = (pin: StorePin, channelKey: string): string =>
  crc32OfText(`${pin.store?.id ?? noStore} ${channelKey}`).toString(36);

/** @internal */
export const formatMessageId = ({ revision, index, origin }: MessageId): string =>
  `${revision.toString(36)}-${index.toString(36)}-${origin}`;

/** @internal Returns null if the text is not an ID. */
export function parseMessageId(text: string): MessageId | null {
  const match = /^([0-9a-z]{1,10})-([0-9a-z]{1,2})-([0-9a-z]{1,7})$/.exec(text);
  if (match === null) return null;
  const revision = Number.parseInt(match[1]!, 36) as Revision;
  const id = { revision, index: Number.parseInt(match[2]!, 36), origin: match[3]! };
  return isUint48(revision) ? id : null;
}
