/**
 * What the process at the other end of a channel can decode, as its handshake has announced it
 * (handshake.ts). Code that only passes the value on does not change for a new feature.
 */

export type PeerFeatures = {
  /** The process has announced no features, like the first releases, which decode less. */
  readonly isFirstRelease: boolean;
  /** The process is a client that decodes the times of keys. Releases up to 0.2.0 do not. */
  readonly knowsTimes: boolean;
};

export const firstReleaseFeatures: PeerFeatures = { isFirstRelease: true, knowsTimes: false };

/** The features of a node, and of a process to which no channel is open. */
export const basicFeatures: PeerFeatures = { isFirstRelease: false, knowsTimes: false };

/** The features of a client of this release. */
export const ownFeatures: PeerFeatures = { isFirstRelease: false, knowsTimes: true };
