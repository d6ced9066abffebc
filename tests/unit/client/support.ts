/** Helpers for the client tests. */
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { RequestHandle, RequestResult } from "../../../src/client/request.ts";
import { getOperation, type Operation, putOperation } from "../../../src/operations/command.ts";
import type { FakeCluster } from "./fake-cluster.ts";

export function put(value: string, key = "k"): Operation {
  return putOperation(key, encodeUtf8(value));
}

export const get: Operation = getOperation("k");

/** Formats a result in one to three words. */
export function summary(result: RequestResult | undefined): string {
  switch (result?.kind) {
    case undefined:
      return "open";
    case "committed":
      return `committed ${result.reply.kind}`;
    case "rejected":
      return `rejected ${result.reason.kind}`;
    case "unknown":
      return `unknown ${result.reason}`;
    case "node-response":
      return result.response.kind === "status" ? `status ${result.response.text}` : "admin";
  }
}

export const outcome = (cluster: FakeCluster, handle: RequestHandle): string =>
  summary(cluster.results.get(handle));
