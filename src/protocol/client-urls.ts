/**
 * The URLs at which members serve the etcd API. At feature level 2 and above, these URLs are
 * replicated through the log, as in etcd.
 */
import type { NodeId } from "../base/ids.ts";

/** Each member's client URLs, sorted by member ID. Members without any URL are omitted. */
export type ClientUrls = readonly { readonly id: NodeId; readonly urls: readonly string[] }[];

/** Limits on one member's URLs, chosen so that they fit in the smallest datagram. */
export const clientUrlLimits = { urlsMax: 16, bytesMax: 900 } as const;

/** As in etcd, a client URL consists of a scheme, a host and a port. */
const urlPattern = /^https?:\/\/(\[[0-9a-fA-F:.]+\]|[\w.-]+):\d{1,5}$/;

export const areClientUrls = (urls: readonly string[]): boolean =>
  urls.length <= clientUrlLimits.urlsMax &&
  urls.join().length <= clientUrlLimits.bytesMax &&
  urls.every((url) => urlPattern.test(url));
