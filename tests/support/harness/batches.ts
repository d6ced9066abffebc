/** Encodes requests or responses as a single batch, with no size limit. */
import { must } from "../../../src/base/assert.ts";
import {
  type ClientRequest,
  type ClientResponse,
  packRequests,
  storeCodec,
} from "../../../src/operations/messages.ts";

export const encodeRequestBatch = (requests: readonly ClientRequest[]): Uint8Array =>
  must(packRequests(requests, Number.POSITIVE_INFINITY)[0], "a batch is not empty");

export const encodeResponseBatch = (responses: readonly ClientResponse[]): Uint8Array =>
  must(storeCodec.packResponses(responses, Number.POSITIVE_INFINITY)[0], "a batch is not empty");
