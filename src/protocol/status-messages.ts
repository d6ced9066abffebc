/** Messages that inform a client about the state of a node. */

import { addressText, node, nullable, struct, text, uint } from "./schema.ts";

/**
 * The request ID that a client uses to poll for the cluster's members. The node responds with only
 * the short status. All other status requests have IDs above 0.
 */
export const membersRequestId = 0;

export const statusRequestSchema = struct({ id: uint });
/** A node's status. `text` is a single s-expression. */
export const statusResponseSchema = struct({ id: uint, text });

/**
 * Tells a client that the node is about to stop and will not handle any more requests. `address` is
 * the leader's address, if known.
 */
export const stopNoticeSchema = struct({ leader: nullable(node), address: nullable(addressText) });
