/** Maps lin-kv requests to store operations, and results to lin-kv responses. */
import { decodeUtf8, encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import type { Rejection, RequestResult } from "../../../src/client/request.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  type Reply,
} from "../../../src/operations/command.ts";
import {
  canonicalJson,
  type ErrorCode,
  errorBody,
  errorCodes,
  type Json,
  type JsonObject,
} from "./protocol.ts";

/**
 * The store operation for a request, or an error response if the request is malformed or
 * unsupported.
 */
export type ParsedRequest =
  | { readonly kind: "operation"; readonly operation: Operation }
  | { readonly kind: "answer"; readonly body: JsonObject };

const keyOf = (key: Json): string => toBinaryString(encodeUtf8(canonicalJson(key)));
const bytesOf = (value: Json): Uint8Array => encodeUtf8(canonicalJson(value));

export function parseRequest(body: JsonObject): ParsedRequest {
  const { type, key, value, from, to } = body as Partial<Record<string, Json>>;
  switch (type) {
    case "read":
      if (key === undefined) return missingField("key");
      return { kind: "operation", operation: getOperation(keyOf(key)) };
    case "write": {
      if (key === undefined || value === undefined) return missingField("key or value");
      const condition = { kind: "always" } as const;
      const put = putOperation(keyOf(key), bytesOf(value), { condition });
      return { kind: "operation", operation: put };
    }
    case "cas": {
      if (key === undefined || from === undefined || to === undefined) {
        return missingField("key, from or to");
      }
      const cas = { kind: "cas", key: keyOf(key), expected: bytesOf(from), value: bytesOf(to) };
      return { kind: "operation", operation: { ...cas, kind: "cas" } };
    }
    default:
      return refusal(
        errorCodes.notSupported,
        `no request is called ${canonicalJson(type ?? null)}`,
      );
  }
}

const refusal = (code: ErrorCode, text: string): ParsedRequest => ({
  kind: "answer",
  body: errorBody(code, text),
});
const missingField = (what: string): ParsedRequest =>
  refusal(errorCodes.malformedRequest, `the request has no ${what}`);

/** Converts the result of a store operation to a lin-kv response body. */
export function responseTo(operation: Operation, result: RequestResult): JsonObject {
  switch (result.kind) {
    case "committed":
      return replied(operation, result.reply);
    case "rejected":
      return errorBody(codeOf(result.reason), `not done: ${result.reason.kind}`);
    case "unknown":
      return result.reason === "deadline"
        ? errorBody(errorCodes.timeout, "no response in time, the request may still be applied")
        : errorBody(errorCodes.crash, "its session has expired, the request may have been applied");
    case "node-response":
      return errorBody(errorCodes.crash, "unexpected status response");
  }
}

/**
 * Returns the error code for a rejected request. All of these codes are definite, because a
 * rejected request never takes effect.
 */
function codeOf(reason: Rejection): ErrorCode {
  switch (reason.kind) {
    case "unreachable":
    case "no-leader":
    case "no-answer":
    case "busy":
      return errorCodes.temporarilyUnavailable;
    case "invalid":
      return errorCodes.malformedRequest;
    case "refused":
    case "level-too-low":
      return errorCodes.abort;
  }
}

function replied(operation: Operation, reply: Reply): JsonObject {
  switch (reply.kind) {
    case "found":
      return { type: "read_ok", value: JSON.parse(decodeUtf8(reply.value) ?? "null") };
    case "absent":
      return errorBody(errorCodes.keyDoesNotExist, "the key does not exist");
    case "written":
      return { type: operation.kind === "cas" ? "cas_ok" : "write_ok" };
    case "condition-failed":
      return reply.revision === 0
        ? errorBody(errorCodes.keyDoesNotExist, "the key does not exist")
        : errorBody(errorCodes.preconditionFailed, "the key holds another value");
    default:
      return errorBody(errorCodes.crash, `an answer of another kind: ${reply.kind}`);
  }
}
