/**
 * Tests the health probes of a member that is a learner, is lagging or does not respond.
 * tests/long/cluster/etcd-members.test.ts compares the remaining cases with etcd.
 */

import { expect, test } from "bun:test";
import type { ServerResponse } from "node:http";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { Client, machineOf } from "../../../src/connection/client.ts";
import { findKeyProblem, watchServerKey } from "../../../src/gateway/etcd/auth/server-key.ts";
import { OpenCalls } from "../../../src/gateway/etcd/calls.ts";
import { watchService } from "../../../src/gateway/etcd/grpc/grpc-health.ts";
import type { MemberView } from "../../../src/gateway/etcd/members.ts";
import { serveProbe } from "../../../src/gateway/etcd/probes.ts";
import type { EtcdServices } from "../../../src/gateway/etcd/services.ts";
import { keysOfSecret } from "../../../src/library/target.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const follower = `(node 1 (role follower) (term 1) (leader 2) (commit 7) (log (last 7)) (applied 7)
  (members (voters 1 2)))`;

/**
 * Requests `url` and returns the response's status code and body. `status` is the node's status, or
 * null if the node does not respond. Reads always succeed, as they would through another node.
 */
function probe(status: string | null, url: string, keyProblem = null): Promise<string> {
  const own = async () => parseNodeStatus(status ?? "") ?? Promise.reject(new Error("silent"));
  const store = { currentRevision: async () => 1 };
  const services = {
    view: { own },
    store,
    observe: async () => [],
    findKeyProblem: async () => keyProblem,
  } as unknown as EtcdServices;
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
  [
    "(term 1)",
    "(term 1) (disk full)",
    "[+]data_corruption ok\n[+]serializable_read ok\n[-]linearizable_read failed: its disk is full",
  ],
  ["(term 1)", "(term 1) (rejected-by 2)", "[-]data_corruption failed"],
])(
  "if its status changes from %s to %s, a member is alive but not ready",
  async (before, after, problem) => {
    const status = follower.replace(before, after);
    expect(await probe(status, "/livez")).toBe("200 ok\n");
    const ready = await probe(status, "/readyz");
    expect([ready.slice(0, 3), ready]).toEqual(["503", expect.stringContaining(problem)]);
  },
);

test("all probes fail if the gateway's own node does not respond, even though reads succeed", async () => {
  expect(await probe(follower, "/readyz")).toBe("200 ok\n");
  for (const path of ["/livez", "/readyz", "/health", "/health?serializable=true", "/metrics"])
    expect(await probe(null, path)).toStartWith("503");
});

test("a gateway whose key cannot serve any client is alive, but neither ready nor healthy", async () => {
  expect(await probe(follower, "/livez", "wrong key")).toBe("200 ok\n");
  for (const path of ["/readyz", "/health"])
    expect(await probe(follower, path, "wrong key")).toMatch(/^503 .*wrong key/s);
});

test("a gateway's key must not be revoked, and must be an operator key once authentication is enabled", async () => {
  const { cluster, boat, target, store } = await simulatedEtcd();
  const holderOf = async (keys) => {
    const client = await Client.open({ ...target, keys });
    const request = (sent) => machineOf(target).wait(client.request(sent));
    return { client: { now: client.now, request }, target: { keys } };
  };
  const problemOf = async (keys) => findKeyProblem(await holderOf(keys));
  const roleKeys = (role) => ({ of: (one) => (one === role ? target.keys.of(role) : []) });
  const named = keysOfSecret(await boat.createKey("app", { write: "" }));
  const revoked = keysOfSecret(await boat.createKey("old", { write: "" }));
  await boat.revokeKey("old");
  const others = [roleKeys("client"), roleKeys("reader"), named];
  for (const keys of others) expect(await problemOf(keys)).toBeNull();
  expect(await problemOf(revoked)).toStartWith('the key "old" was revoked');
  const changes = [
    { kind: "add-user", name: "root", passwordHash: null },
    { kind: "grant-role", name: "root", role: "root" },
    { kind: "enable-auth" },
  ];
  for (const change of changes)
    await store.request({ kind: "access", change: { kind: "users", change } });
  expect(await problemOf(roleKeys("operator"))).toBeNull();
  for (const keys of others) expect(await problemOf(keys)).toContain("an operator key");
  const warning = Promise.withResolvers();
  const stop = watchServerKey(await holderOf(named), warning.resolve);
  expect(await warning.promise).toContain("refuses all of them");
  stop();
  cluster.close();
});

test("a watch on the health service sends the status only when it changes", async () => {
  const leaving = new AbortController();
  const results = [true, true, false, false, true];
  const isAlive = async () => results.shift() ?? leaving.abort();
  const view = { isAlive, isAliveLater: isAlive } as unknown as MemberView;
  const sent: string[] = [];
  const send = async ({ status }: { status: string }) => void sent.push(status);
  await watchService(view, "", { send, end: () => {} }, leaving.signal);
  expect(sent).toEqual(["SERVING", "NOT_SERVING", "SERVING"]);
});
