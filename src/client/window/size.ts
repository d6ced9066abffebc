/** Classifies a call by how it travels to the leader, which decides what it may pass (passing.ts). */
import { smallBatchBytes } from "../../protocol/stream/status.ts";
import { isReadOperation } from "../../store/operations/declarations.ts";
import type { Call } from "./call.ts";
import { payloadBytes } from "./footprint.ts";

/**
 * A tiny call fits in one datagram, and a small one in a small batch. An *upload* writes large
 * values. A call with many small steps can be as large, but spends more of its time at the leader.
 */
export type Size = "tiny" | "small" | "many-steps" | "upload";

const tinyBytesMax = 1000;

/** Up to this many bytes reach the leader so quickly that later calls would not pass them. */
export const promptBytesMax = 1 << 20;

/** See `CallWindow.orderedBytes` for the second parameter. */
export function sizeOf({ operation }: Call, orderedBytes: number): Size {
  if (operation === null) return "tiny";
  const bytes = payloadBytes(operation);
  if (bytes <= tinyBytesMax) return "tiny";
  if (bytes <= Math.max(smallBatchBytes, orderedBytes)) return "small";
  const steps = operation.kind === "txn" ? operation.success.length + operation.failure.length : 1;
  return bytes > steps * smallBatchBytes && !isReadOperation(operation) ? "upload" : "many-steps";
}
