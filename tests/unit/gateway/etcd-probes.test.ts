/** The probes of a member that is a learner, is behind, or does not respond. tests/cluster/etcd-members.test.ts compares the others with etcd. */
import { expect, test } from "bun:test";
import type { ServerResponse } from "node:http";
import { parseNodeStatus } from "../../../src/client/cluster-status.ts";
import { OpenCalls } from "../../../src/gateway/etcd/calls.ts";
import { watchService } from "../../../src/gateway/etcd/grpc/grpc-health.ts";
import type { MemberView } from "../../../src/gateway/etcd/members.ts";
import { serveProbe } from "../../../src/gateway/etcd/probes.ts";
import type { EtcdServices } from "../../../src/gateway/etcd/services.ts";

const follower = `(node 1 (role follower) (term 1) (leader 2) (commit 7) (log (last 7)) (applied 7)
  (members (voters 1 2)))`;

/** `status` is null if the node does not respond. Reads succeed, through another node. */
function probe(status: string | null, url: string): Promise<string> {
  const own = async () => parseNodeStatus(status ?? "") ?? Promise.reject(new Error("silent"));
  const store = { currentRevision: async () => 1 };
  const services = { view: { own }, store, observe: async () => [] } as unknown as EtcdServices;
  return new Promise((resolve) => {
    const writeHead = (code: number) => {
      response.end = (body: string) => resolve(`${code} ${body}`);
    };
    const response = { writeHead, end: (_: string) => {} };
    const { counters } = new OpenCalls();
    serveProbe({ url, method: "GET" }, response as unknown as ServerResponse, {
      services,
      counters,
    });
  });
}

test.each([
  ["(voters 1 2)", "(voters 2) (learners 1)", "[-]non_learner failed: not supported for learner\n"],
  ["(leader 2)", "(leader none)", "[-]linearizable_read failed"],
  ["(commit 7)", "(commit 7000)", "[-]linearizable_read failed"],
  ["(term 1)", "(term 1) (disk stalled)", "[-]linearizable_read failed"],
  ["(term 1)", "(term 1) (rejected-by 2)", "[-]data_corruption failed"],
])("with %s changed to %s, a member is alive, but not ready", async (before, after, problem) => {
  const status = follower.replace(before, after);
  expect(await probe(status, "/livez")).toBe("200 ok\n");
  const ready = await probe(status, "/readyz");
  expect([ready.slice(0, 3), ready]).toEqual(["503", expect.stringContaining(problem)]);
});

test("all probes fail if the node does not respond, although the server can read", async () => {
  expect(await probe(follower, "/readyz")).toBe("200 ok\n");
  for (const path of ["/livez", "/readyz", "/health", "/health?serializable=true", "/metrics"])
    expect(await probe(null, path)).toStartWith("503");
});

test("a watch of the health service sends only changes", async () => {
  const leaving = new AbortController();
  const results = [true, true, false, false, true];
  const isAlive = async () => results.shift() ?? leaving.abort();
  const view = { isAlive, isAliveLater: isAlive } as unknown as MemberView;
  const sent: string[] = [];
  const send = async ({ status }: { status: string }) => void sent.push(status);
  await watchService(view, "", { send, end: () => {} }, leaving.signal);
  expect(sent).toEqual(["SERVING", "NOT_SERVING", "SERVING"]);
});
