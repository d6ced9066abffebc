/** Builds the responses for `/livez` and `/readyz`, in the format that Kubernetes and etcd use. */
import type { FeedMessage } from "../client/status/cluster-activity.ts";
import { reportHealth } from "../diagnostics/health-checks.ts";

/**
 * Returns status 200 if all checks pass on all nodes. Otherwise returns 503 with the list of
 * checks.
 */
export function healthResponse(
  path: "/livez" | "/readyz",
  messages: readonly FeedMessage[],
  isVerbose: boolean,
): Response {
  const { isOk, text } = reportHealth(messages, path === "/livez" ? "alive" : "ready");
  return new Response(isOk && !isVerbose ? "ok\n" : text, { status: isOk ? 200 : 503 });
}
