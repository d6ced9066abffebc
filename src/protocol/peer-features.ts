/**
 * The features that the process at the other end of a channel announced in its handshake
 * (channel/handshake.ts). The features determine which messages that process can decode. Grouping
 * them in one object means that code that only passes them along needs no change when a feature is
 * added.
 */

export type PeerFeatures = {
  /**
   * True if the remote process announced no features. Such a process runs one of the first releases
   * and cannot decode some of the newer messages.
   */
  readonly isFirstRelease: boolean;
  /**
   * True if the process is a client that can decode key timestamps. Releases up to 0.2.0 cannot.
   */
  readonly knowsTimes: boolean;
  /**
   * True if the process is a node that keeps a write behind the writes that it names
   * (`RequestOf.after`). Releases up to 0.9.0 do not.
   */
  readonly checksOrder: boolean;
};

export const firstReleaseFeatures: PeerFeatures = {
  isFirstRelease: true,
  knowsTimes: false,
  checksOrder: false,
};

/** The features that we assume a process has if we have no open channel to it. */
export const basicFeatures: PeerFeatures = {
  isFirstRelease: false,
  knowsTimes: false,
  checksOrder: false,
};

/** The features of a process running this release. */
export const ownFeatures: PeerFeatures = {
  isFirstRelease: false,
  knowsTimes: true,
  checksOrder: true,
};
