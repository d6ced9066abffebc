/** Builds the responses for `/livez` and `/readyz`, in the format that Kubernetes and etcd use. */

import { reportChecks, reportHealth } from "../diagnostics/health-checks.ts";
import type { FeedMessage } from "../diagnostics/reports/cluster-activity.ts";

export type HealthPath = "/livez" | "/readyz";

const goalOf = (path: HealthPath) => (path === "/livez" ? "alive" : "ready");

/**
 * Returns status 200 if all checks pass on all nodes. Otherwise returns 503 with the list of
 * checks.
 */
export const healthResponse = (
  path: HealthPath,
  messages: readonly FeedMessage[],
  isVerbose: boolean,
): Response => toResponse(reportHealth(messages, goalOf(path)), isVerbose);

/** Returns the response of a gateway that belongs to no node. */
export function servingResponse(
  path: HealthPath,
  problem: string | null,
  isVerbose: boolean,
): Response {
  const name = path === "/livez" ? "gateway" : "read";
  return toResponse(reportChecks([{ name, problem }], goalOf(path)), isVerbose);
}

const toResponse = (
  { isOk, text }: ReturnType<typeof reportChecks>,
  isVerbose: boolean,
): Response => new Response(isOk && !isVerbose ? "ok\n" : text, { status: isOk ? 200 : 503 });
