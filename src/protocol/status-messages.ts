/** The messages with which a client learns the state of one node. */

import { addressText, node, nullable, struct, text, uint } from "./schema.ts";

/** The id with which a client asks for the members. It gets only the part of the status that it reads. Other requests have ids above 0. */
export const membersRequestId = 0;

export const statusRequestSchema = struct({ id: uint });
/** `text` is one s-expression. */
export const statusResponseSchema = struct({ id: uint, text });

/** The sender is about to stop, and handles no further request. `address` is that of the leader, if known. */
export const stopNoticeSchema = struct({ leader: nullable(node), address: nullable(addressText) });
