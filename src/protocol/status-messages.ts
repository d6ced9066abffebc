/** The messages with which a client asks one node for its state. */

import { struct, text, uint } from "./schema.ts";

export const statusRequestSchema = struct({ id: uint });
/** `text` is one s-expression. */
export const statusResponseSchema = struct({ id: uint, text });
