/** Describes the clients that a node has held back, for its log, its status and `doctor`. */

/** `client` is a label such as `key "billing"` or `host 10.0.0.7`. */
export type HeldBackClient = { readonly node: number; readonly client: string };

export const formatHeldBack = ({ node, client }: HeldBackClient): string =>
  `node ${node} has held back requests from ${client} for several seconds, because they arrived faster than the cluster completed them; if that client's calls time out, let it make fewer at once`;
