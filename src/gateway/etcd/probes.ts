/**
 * Serves `/health`, `/livez`, `/readyz` and `/metrics` on the etcd client port, with the same
 * checks, query parameters and messages as etcd. The results describe the member that this gateway
 * presents itself as (members.ts).
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import { errorMessage } from "../../base/error.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { readinessProblem } from "../../diagnostics/health-checks.ts";
import { formatMetrics, metricsContentType } from "../../diagnostics/metrics.ts";
import type { CallCounters } from "./call-counters.ts";
import { etcdClusterVersion, etcdVersion, readAlarms } from "./maintenance.ts";
import type { EtcdServices } from "./services.ts";

type ProbedServices = Pick<EtcdServices, "store" | "view" | "observe" | "findKeyProblem">;
type Answer = { readonly status: number; readonly body: string; readonly type?: string };

/**
 * A health check. The function returns null if the check passes, or else a description of the
 * problem. The check also fails if the function throws or the node does not respond.
 */
type Check = (own: NodeStatus, services: ProbedServices) => Promise<string | null>;

/**
 * Checks that the node can serve serializable reads. The node has just answered a status request,
 * and the same loop serves both status requests and reads. The check therefore passes without
 * sending a read.
 */
const serializableRead: Check = async () => null;

/**
 * Checks that a linearizable read works. The read alone is not a sufficient test, so two things are
 * checked first:
 *
 * - The state of the gateway's own node, because the read could succeed through another node.
 * - Whether a restore is in progress, because the revision can be read during a restore but the
 *   keys cannot.
 */
const linearizableRead: Check = async (own, services) =>
  readinessProblem(own, ["disk", "disk-space", "leader", "applied"]) ??
  (typeof own.identity?.restoreMark === "string"
    ? "a restore into the store has not finished"
    : null) ??
  (await services.findKeyProblem()) ??
  services.store.currentRevision().then(() => null);

const checksByPath = new Map<string, ReadonlyMap<string, Check>>([
  ["/livez", new Map([["serializable_read", serializableRead]])],
  [
    "/readyz",
    new Map<string, Check>([
      // Only the journal is checked for corruption. The store needs no check, because a node stops
      // as soon as it finds that its store differs from the leader's store.
      ["data_corruption", async (own) => readinessProblem(own, ["journal"])],
      ["serializable_read", serializableRead],
      ["linearizable_read", linearizableRead],
      [
        "non_learner",
        async ({ id, members }) =>
          members.learners.includes(id) ? "not supported for learner" : null,
      ],
    ]),
  ],
]);

/**
 * Responds to a health or metrics request. Returns false without sending anything if the path is
 * not one of these endpoints.
 */
export function serveProbe(
  request: Pick<IncomingMessage, "url" | "method">,
  response: ServerResponse,
  server: { readonly services: ProbedServices; readonly counters: CallCounters },
): boolean {
  const answer = answerProbe(request, server);
  void answer
    ?.catch((error): Answer => ({ status: 503, body: `${errorMessage(error)}\n` }))
    .then(({ status, body, type = "text/plain; charset=utf-8" }) => {
      if (status === 405) response.setHeader("allow", "GET");
      response.writeHead(status, { "content-type": type, "x-content-type-options": "nosniff" });
      response.end(body);
    });
  return answer !== null;
}

function answerProbe(
  { url = "", method }: Pick<IncomingMessage, "url" | "method">,
  { services, counters }: Parameters<typeof serveProbe>[2],
): Promise<Answer> | null {
  const [, path = "", name, search] =
    /^(\/(?:health|livez|readyz|metrics))(?:\/(\w+))?(\?.*)?$/.exec(url) ?? [];
  if (path === "") return null;
  const query = new URLSearchParams(search);
  const checks = checksByPath.get(path);
  if (name !== undefined && checks?.has(name) !== true) return null;
  if (checks === undefined)
    return path === "/health" ? checkHealth(services, query) : readMetrics(services, counters);
  if (method !== "GET") return Promise.resolve({ status: 405, body: "Method Not Allowed\n" });
  const selected = [...checks].filter(([one]) =>
    name === undefined ? !query.getAll("exclude").includes(one) : one === name,
  );
  return runChecks(services, selected, query.has("verbose"));
}

async function runChecks(
  services: ProbedServices,
  checks: readonly (readonly [string, Check])[],
  isVerbose: boolean,
): Promise<Answer> {
  const lines = await Promise.all(
    checks.map(async ([name, check]) => {
      const problem = await services.view
        .own()
        .then((own) => check(own, services))
        .catch(errorMessage);
      return problem === null ? `[+]${name} ok\n` : `[-]${name} failed: ${problem}\n`;
    }),
  );
  if (lines.some((line) => line.startsWith("[-]")))
    return { status: 503, body: `${lines.join("")}\n` };
  return { status: 200, body: `${isVerbose ? lines.join("") : ""}ok\n` };
}

async function checkHealth(services: ProbedServices, query: URLSearchParams): Promise<Answer> {
  const reason = await findHealthProblem(services, query).catch(
    (error) => `RANGE ERROR:${errorMessage(error)}`,
  );
  const body = JSON.stringify({ health: `${reason === ""}`, reason });
  const type = "application/json";
  return reason === "" ? { status: 200, body, type } : { status: 503, body: `${body}\n`, type };
}

/** Returns the reason for `/health` to fail, or "" if the member is healthy. */
async function findHealthProblem(
  services: ProbedServices,
  query: URLSearchParams,
): Promise<string> {
  const own = await services.view.own();
  const alarms = await readAlarms(own, services.observe);
  const active = alarms.find(({ alarm }) => !query.getAll("exclude").includes(alarm));
  if (active !== undefined) return `ALARM ${active.alarm}`;
  if (query.get("serializable") === "true") return "";
  if (own.leader === null) return "RAFT NO LEADER";
  const problem = await linearizableRead(own, services);
  return problem === null ? "" : `RANGE ERROR:${problem}`;
}

/**
 * Builds the `/metrics` response. Throws if the node does not respond, so that Prometheus reports
 * the member as down.
 */
async function readMetrics(
  { view, observe }: ProbedServices,
  counters: CallCounters,
): Promise<Answer> {
  const [{ id }, observed] = await Promise.all([view.own(), observe()]);
  const isOfNode = view.identity.node !== null;
  const messages = isOfNode ? observed.filter(({ node }) => node === id) : observed;
  const clusterVersion = etcdClusterVersion.replace(/\.\d+$/, "");
  const facts = [
    describe("server_id", id.toString(16), "The member identity that this server reports."),
    describe("server_version", etcdVersion, "The etcd version whose API is served."),
    describe(
      "cluster_version",
      clusterVersion,
      "The major and minor etcd version whose API is served.",
    ),
  ];
  const nodes = formatMetrics(messages, { hasNodeLabel: !isOfNode });
  const body = [nodes, ...facts, counters.format()].join("");
  return { status: 200, body, type: metricsContentType };
}

/** Formats an info metric: a gauge that is always 1 and carries its information in a label. */
const describe = (label: string, value: string, help: string): string =>
  `# HELP etcd_${label} ${help}\n# TYPE etcd_${label} gauge\netcd_${label}{${label}="${value}"} 1\n`;
