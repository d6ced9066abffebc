/** The limits and timeouts of encrypted channels, and the reasons for dropping a datagram. */

/**
 * The reasons for which a datagram can be dropped. Drops are counted separately for each reason.
 */
export const dropReasons = [
  "too-short",
  "wrong-magic",
  "wrong-version",
  "wrong-length",
  "unknown-kind",
  "unknown-channel",
  "repeated",
  "wrong-tag",
  "wrong-key",
  "wrong-cookie",
  "wrong-cluster",
  "wrong-sender",
  "wrong-receiver",
  "late-challenge",
  "old-release",
  "too-many-channels",
  "too-many-from-source",
  "unsent-no-channel",
  "unsent-other-cluster",
  "unsent-other-key",
  "unsent-stream-full",
  "stream-failed",
] as const;

export type DropReason = (typeof dropReasons)[number];

export const channelLimits = {
  /**
   * Maximum number of channels. At this limit, new clients are rejected until some channel has been
   * idle for twice `cookieMs`.
   */
  channelsMax: 8192,
  /**
   * Maximum number of key exchanges that a responder computes for clients before it lets the
   * process do other work. Each takes about 0.2 ms.
   */
  exchangesPerTurn: 32,
  /**
   * Maximum number of handshakes that are waiting for their key exchange, and of channels that are
   * waiting for a `confirm`.
   */
  halfOpenMax: 8192,
  /**
   * Maximum number and total size of the messages queued per destination while a handshake is in
   * progress. On overflow, the oldest is dropped.
   */
  waitingMax: 32,
  waitingBytesMax: 8 << 20,
  /** A message that has waited this long for one step of a handshake is dropped. */
  waitingMsMax: 1000,
  /**
   * Minimum time before an unanswered `hello` or `initiate` is resent. The resend is triggered by
   * the next outgoing datagram.
   */
  helloMs: 100,
  /**
   * If the responder has not answered an `initiate` or a `confirm` within this time, the
   * handshake starts over.
   */
  openMs: 500,
  /**
   * Lifetime of the nonce in a `hello`. It limits how long an attacker can hold back a challenge.
   */
  nonceMs: 10_000,
  /** Rotation interval for the cookie key. The previous key stays valid for one more interval. */
  cookieMs: 5000,
  /** Interval between checks for role keys that are no longer accepted and keys due for renewal. */
  keysMs: 1000,
  /** Interval at which the cipher keys of a busy channel are replaced. */
  rekeyMs: 120_000,
  /** How long a replaced key is kept for datagrams that are still on their way. */
  previousKeyMs: 10_000,
  /**
   * Interval at which the key exchange of a channel in use is repeated. The channel ID selects a
   * value in this range, so that channels that were opened together drift apart.
   */
  exchangeMs: { min: 540_000, max: 600_000 },
  /** Minimum time before an unanswered `exchange-request` is resent. */
  exchangeRetryMs: 1000,
  /**
   * If this many datagrams in a row fail authentication, the sender probably uses a key that the
   * receiver cannot find, and a new handshake begins.
   */
  wrongTagsMax: 3,
  /**
   * Maximum number of datagrams in one direction between two key exchanges, because datagram
   * numbers must never repeat. The next exchange starts halfway at the latest. If it has not
   * finished at this limit, the channel is closed.
   */
  datagramsMax: 2 ** 32 - 1,
} as const;
