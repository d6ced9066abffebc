/** The URLs at which the members serve clients of etcd. From feature level 2 on they are replicated, as etcd's are. */
import type { NodeId } from "../base/ids.ts";

/** By ascending id. A member without a URL has no item. */
export type ClientUrls = readonly { readonly id: NodeId; readonly urls: readonly string[] }[];

/** Those of one member fit into the smallest datagram. */
export const clientUrlLimits = { urlsMax: 16, bytesMax: 900 } as const;

/** As in etcd: a scheme, a host and a port. */
const urlPattern = /^https?:\/\/(\[[0-9a-fA-F:.]+\]|[\w.-]+):\d{1,5}$/;

export const areClientUrls = (urls: readonly string[]): boolean =>
  urls.length <= clientUrlLimits.urlsMax &&
  urls.join().length <= clientUrlLimits.bytesMax &&
  urls.every((url) => urlPattern.test(url));
