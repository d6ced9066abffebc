/** The responses of `/livez` and `/readyz`, in the form that Kubernetes and etcd use. */
import type { FeedMessage } from "../client/cluster-activity.ts";
import { checkNode } from "../client/health-checks.ts";

/** Returns 200 if all checks of all nodes pass, otherwise 503 with the list. */
export function healthResponse(
  path: "/livez" | "/readyz",
  messages: readonly FeedMessage[],
  isVerbose: boolean,
): Response {
  const results = messages.flatMap((message) => {
    const prefix = messages.length === 1 ? "" : `node${message.node ?? ` at ${message.address}`}/`;
    return checkNode(message, path === "/livez" ? "alive" : "ready").map(({ name, problem }) => ({
      name: `${prefix}${name}`,
      problem,
    }));
  });
  const isPassed = results.every(({ problem }) => problem === null);
  if (isPassed && !isVerbose) return new Response("ok\n");
  const lines = results.map(({ name, problem }) =>
    problem === null ? `[+]${name} ok` : `[-]${name} failed: ${problem}`,
  );
  const summary = `${path.slice(1)} check ${isPassed ? "passed" : "failed"}`;
  return new Response(`${[...lines, summary].join("\n")}\n`, { status: isPassed ? 200 : 503 });
}
