/** The responses of `/livez` and `/readyz`, in the form that Kubernetes and etcd use. */
import type { FeedMessage } from "../client/status/cluster-activity.ts";
import { reportHealth } from "../client/status/health-checks.ts";

/** Returns 200 if all checks of all nodes pass, otherwise 503 with the list. */
export function healthResponse(
  path: "/livez" | "/readyz",
  messages: readonly FeedMessage[],
  isVerbose: boolean,
): Response {
  const { isOk, text } = reportHealth(messages, path === "/livez" ? "alive" : "ready");
  return new Response(isOk && !isVerbose ? "ok\n" : text, { status: isOk ? 200 : 503 });
}
