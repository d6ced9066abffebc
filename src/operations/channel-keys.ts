/**
 * Defines how messages are written. A channel's key is `~boat-channel/NAME/`, and a message is a
 * transaction that puts the key and then deletes it. Because of the final slash, the right to
 * `billing/` covers a channel named `billing`, as it covers such a queue.
 *
 * A transaction normally records only its last write to each key. At feature level 9 and above, it
 * records both of these changes, in one revision. Watches therefore report the message, although no
 * read sees it at any revision, and the store does not grow. At level 11, the "publish" operation
 * makes the same two changes, for one message or for several (joined-messages.ts).
 */

export const channelsPrefix = "~boat-channel/";

export const channelEnd = "/";

export const isChannelKey = (key: string): boolean => key.startsWith(channelsPrefix);

/** Returns the key of a channel. `name` is a binary string. */
export const channelKeyOf = (name: string): string => channelsPrefix + name + channelEnd;
