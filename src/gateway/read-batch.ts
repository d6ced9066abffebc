/**
 * The format of `POST /request?batch`, with which the web UI sends many reads in one HTTP request.
 *
 * The body is an array of read operations, and the response is an array of their replies. The
 * response ends early at a read that fails, or once it is large, and the client then sends the rest
 * again. If the first read fails, the response is that read's error.
 */
import { operationSchema, replySchema } from "../operations/encoding.ts";
import { array } from "../protocol/schema.ts";

export const readBatchLimits = {
  readsMax: 1000,
  /** A request or a response takes no further reads once it has this size. */
  bytesMax: 1 << 20,
  /** How many reads of a batch the gateway runs at a time, which bounds the response's size. */
  concurrentReadsMax: 32,
} as const;

export const readsSchema = array(operationSchema, readBatchLimits.readsMax);
export const repliesSchema = array(replySchema, readBatchLimits.readsMax);
