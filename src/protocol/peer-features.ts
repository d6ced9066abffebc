/**
 * The features that the process at the other end of a channel announced in its handshake
 * (handshake.ts). They tell us which messages that process can decode. They are grouped in one
 * object, so code that only passes them along does not change when a feature is added.
 */

export type PeerFeatures = {
  /**
   * True if the process announced no features, which means that it runs one of the first releases.
   * Those releases cannot decode some of the newer messages.
   */
  readonly isFirstRelease: boolean;
  /**
   * True if the process is a client that can decode key timestamps. Releases up to 0.2.0 cannot.
   */
  readonly knowsTimes: boolean;
};

export const firstReleaseFeatures: PeerFeatures = { isFirstRelease: true, knowsTimes: false };

/** The features assumed for a node, and for any process to which no channel is open. */
export const basicFeatures: PeerFeatures = { isFirstRelease: false, knowsTimes: false };

/** The features of a client running this release. */
export const ownFeatures: PeerFeatures = { isFirstRelease: false, knowsTimes: true };
