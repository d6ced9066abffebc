/**
 * Tests what the etcd port serves over HTTP/1.1: the paths and formats of etcd's JSON API, its
 * health probes, and graceful shutdown.
 */
import { describe, expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
import { EtcdServer } from "../../../src/gateway/etcd/server.ts";
import { methodsByGrpcPath, methodsByJsonPath } from "../../../src/gateway/etcd/services.ts";
import { linesOf, servedEtcd, until } from "./served-etcd.ts";

const [a, b] = [btoa("a"), btoa("b")];
const json = "application/json";

const seen = async (asked: Promise<Response>) => {
  const response = await asked;
  const [type, text] = [response.headers.get("content-type"), await response.text()];
  return [response.status, type, type === json ? JSON.parse(text) : text];
};
const failure = (code: number, message: string) => ({ code, error: message, message });

/**
 * The expected JSON path of each method, taken from the `google.api.http` options in etcd's
 * rpc.proto, v3lock.proto and v3election.proto.
 */
const paths = `
  etcdserverpb.KV: Range kv/range Put kv/put DeleteRange kv/deleterange Txn kv/txn Compact kv/compaction
  etcdserverpb.Watch: Watch watch
  etcdserverpb.Lease: LeaseGrant lease/grant LeaseRevoke lease/revoke LeaseKeepAlive lease/keepalive LeaseTimeToLive lease/timetolive LeaseLeases lease/leases
  etcdserverpb.Cluster: MemberAdd cluster/member/add MemberRemove cluster/member/remove MemberUpdate cluster/member/update MemberList cluster/member/list MemberPromote cluster/member/promote
  etcdserverpb.Maintenance: Alarm maintenance/alarm Status maintenance/status Defragment maintenance/defragment Hash maintenance/hash HashKV maintenance/hashkv Snapshot maintenance/snapshot MoveLeader maintenance/transfer-leadership
  etcdserverpb.Auth: AuthEnable auth/enable AuthDisable auth/disable AuthStatus auth/status Authenticate auth/authenticate
  etcdserverpb.Auth: UserAdd auth/user/add UserGet auth/user/get UserList auth/user/list UserDelete auth/user/delete UserChangePassword auth/user/changepw UserGrantRole auth/user/grant UserRevokeRole auth/user/revoke
  etcdserverpb.Auth: RoleAdd auth/role/add RoleGet auth/role/get RoleList auth/role/list RoleDelete auth/role/delete RoleGrantPermission auth/role/grant RoleRevokePermission auth/role/revoke
  v3lockpb.Lock: Lock lock/lock Unlock lock/unlock
  v3electionpb.Election: Campaign election/campaign Proclaim election/proclaim Leader election/leader Observe election/observe Resign election/resign`;

test("each method has the same JSON API path as in etcd", () => {
  const expected = [...paths.matchAll(/(\S+): (.*)/g)].flatMap(([, service, rest]) =>
    [...rest.matchAll(/(\w+) (\S+)/g)].map(([, name, path]) => `/${service}/${name} /v3/${path}`),
  );
  const grpcPaths = new Map([...methodsByGrpcPath].map(([path, method]) => [method, path]));
  const actual = [...methodsByJsonPath].map(([path, method]) => `${grpcPaths.get(method)} ${path}`);
  expect(actual.sort()).toEqual(expected.sort());
});

describe("the JSON API", () => {
  test("names the Bearer scheme if it rejects a token", async () => {
    await using etcd = await servedEtcd();
    const post = async (path: string, request: object, headers = {}) => {
      const body = JSON.stringify(request);
      const response = await etcd.get(`/v3/${path}`, { method: "POST", body, headers });
      return [response.status, response.headers.get("www-authenticate")];
    };
    await post("auth/user/add", { name: "root", options: { no_password: true } });
    await post("auth/user/grant", { user: "root", role: "root" });
    expect(await post("auth/enable", {})).toEqual([200, null]);
    for (const path of ["kv/range", "maintenance/snapshot"])
      expect(
        await post(path, path === "kv/range" ? { key: a } : {}, { authorization: "wrong" }),
      ).toEqual([401, 'Bearer realm="rusty-boat"']);
  });

  test("accepts the paths of earlier API versions, and rejects unknown paths and hosts", async () => {
    await using etcd = await servedEtcd({ hostNames: ["listed.example"] });
    const status = async (path: string, headers = {}) =>
      (await etcd.get(path, { method: "POST", body: `{"key":"${a}"}`, headers })).status;
    for (const path of ["/v3alpha/kv/put", "/v3beta/kv/put?x=1", "/v3/kv/lease/leases"])
      expect([path, await status(path)]).toEqual([path, 200]);
    for (const path of ["/v3gamma/kv/put", "/v3/kv/kv/put", "/x/v3/kv/put", "/v3/kv/watch", "/"])
      expect([path, await status(path)]).toEqual([path, 404]);
    expect(await seen(etcd.get("/v2"))).toEqual([404, json, { code: 5, message: "Not Found" }]);
    expect(await status("/v3/kv/put", { host: "listed.example" })).toBe(200);
    expect(await status("/v3/kv/put", { origin: `http://${etcd.address}` })).toBe(200);
    expect(await seen(etcd.get("/version", { headers: { host: "other.example" } }))).toEqual([
      ...[403, json],
      { code: 7, message: expect.stringContaining("--etcd-host") },
    ]);
    expect(await seen(etcd.get("/version"))).toEqual([
      ...[200, json],
      { etcdserver: "3.7.4", etcdcluster: "3.7.0", storage: "3.7.0" },
    ]);
  });

  test("treats an empty body as an empty request, ignores anything after the first request, and rejects invalid bodies", async () => {
    await using etcd = await servedEtcd();
    const send = (path: string, body: string) => seen(etcd.post(path, {}, { body }));
    expect(await send("lease/leases", "")).toEqual([200, json, { header: expect.any(Object) }]);
    const noKey = failure(3, "etcdserver: key is not provided");
    expect(await send("kv/put", "")).toEqual([400, json, noKey]);
    expect(await send("kv/put", `{"key":"${a}"}{"key":"${b}"} ?`)).toMatchObject([200, json, {}]);
    expect(await etcd.json("kv/range", { key: a, range_end: btoa("z") })).toMatchObject({
      count: "1",
    });
    for (const body of ["{", "[]", '{"key":1}', "?"])
      expect(await send("kv/put", body)).toMatchObject([400, json, { code: 3 }]);
    const large = JSON.stringify({ key: a, value: btoa("x".repeat((2 << 20) + 1)) });
    expect(await send("kv/put", large)).toMatchObject([429, json, { code: 8 }]);
  });

  test("sends one line for each request in a stream, and closes the stream at the end of the request body", async () => {
    await using etcd = await servedEtcd();
    await etcd.post("lease/grant", { ID: 7, TTL: 100_000 });
    const response = await etcd.post("lease/keepalive", {}, { body: '{"ID":7} {"ID":8}' });
    expect(response.headers.get("content-type")).toBe(json);
    expect(response.headers.get("x-accel-buffering")).toBe("no");
    expect(await Array.fromAsync(linesOf(response))).toEqual([
      { result: { header: expect.any(Object), ID: "7", TTL: "100000" } },
      { result: { header: expect.any(Object), ID: "8" } },
    ]);
    expect(await seen(etcd.post("watch", { create_request: 1 }))).toEqual([
      ...[400, json],
      { error: { grpc_code: 3, http_code: 400, message: expect.any(String) } },
    ]);
  });

  test("returns a multi-page range as a single object", async () => {
    await using etcd = await servedEtcd();
    const keys = [..."abcdef"].map(btoa);
    const value = btoa("x".repeat(700_000));
    for (const key of keys) await etcd.post("kv/put", { key, value });
    const [status, type, { kvs, ...rest }] = await seen(
      etcd.post("kv/range", { key: a, range_end: btoa("z"), limit: 5 }),
    );
    expect([status, type, rest]).toEqual([
      ...[200, json],
      { header: expect.any(Object), more: true, count: "6" },
    ]);
    expect(kvs.map((kv) => kv.value === value && kv.key)).toEqual(keys.slice(0, 5));
  });

  test("honors grpc-timeout, and removes a timed-out lock call from the lock's queue", async () => {
    await using etcd = await servedEtcd();
    const within = (timeout: string, path: string, request: object) =>
      seen(etcd.post(path, request, { headers: { "grpc-timeout": timeout } }));
    const late = [504, json, failure(4, "context deadline exceeded")];
    for (const timeout of ["1H", "9M", "600S", "600000m", "99999999u"])
      expect(await within(timeout, "kv/range", { key: a })).toMatchObject([200, json, {}]);
    for (const timeout of ["0H", "10u", "9999n"])
      expect(await within(timeout, "kv/put", { key: a })).toEqual(late);
    expect(await etcd.json("kv/range", { key: a })).not.toHaveProperty("kvs");
    for (const timeout of ["S", "1", "1s", "-1S", "1:S", "123456789S"]) {
      const message = `invalid grpc-timeout: ${timeout}`;
      expect(await within(timeout, "kv/put", {})).toEqual([400, json, { code: 3, message }]);
    }
    for (const ID of [1, 2, 3]) await etcd.post("lease/grant", { ID, TTL: 100_000 });
    await etcd.post("lock/lock", { name: a, lease: 1 });
    const waiting = [2, 3].map((lease) =>
      within(`${15 * lease}m`, "lock/lock", { name: a, lease }),
    );
    expect(await Promise.all(waiting)).toEqual([late, late]);
    const queue = { key: btoa("a/"), range_end: btoa("a0") };
    await until(async () => (await etcd.json("kv/range", queue)).count === "1");
  });

  test("accepts a token in either the authorization or the grpc-metadata-token header", async () => {
    await using etcd = await servedEtcd();
    const hashedPassword = btoa(Bun.password.hashSync("pw", { algorithm: "bcrypt", cost: 4 }));
    await etcd.post("auth/user/add", { name: "root", hashedPassword });
    await etcd.post("auth/user/grant", { user: "root", role: "root" });
    await etcd.post("auth/enable");
    const { token } = await etcd.json("auth/authenticate", { name: "root", password: "pw" });
    const statuses = [{}, { authorization: token }, { "grpc-metadata-token": token }].map(
      async (headers) => (await etcd.post("kv/put", { key: a }, { headers })).status,
    );
    expect(await Promise.all(statuses)).toEqual([400, 200, 200]);
  });
});

describe("the etcd services", () => {
  test("report the status, member list and hash from the viewpoint of the gateway's own member", async () => {
    await using etcd = await servedEtcd({ nodes: 3, node: 2 });
    const { header } = await etcd.json("kv/put", { key: a, value: b });
    const status = await until(async () => {
      const answer = await etcd.json("maintenance/status");
      return answer.header.revision === header.revision && answer;
    });
    const positive = expect.stringMatching(/^[1-9]\d*$/);
    expect(status).toEqual({
      header: { ...header, member_id: "2", raft_term: status.raftTerm },
      ...{ version: "3.7.4", storageVersion: "3.7.0", leader: `${await etcd.cluster.leader()}` },
      ...{ dbSize: positive, dbSizeInUse: status.dbSize },
      ...{ raftTerm: positive, raftIndex: positive, raftAppliedIndex: positive },
    });
    for (const linearizable of [false, true]) {
      const { members } = await etcd.json("cluster/member/list", { linearizable });
      expect(members).toEqual(
        etcd.target.nodes.map(({ id, address }) => ({
          ...{ ID: `${id}`, name: `node${id}` },
          peerURLs: [`udp://${address.host}:${address.port}`],
          ...(id === 2 ? { clientURLs: [`http://${etcd.address}`] } : {}),
        })),
      );
    }
    expect(await etcd.json("maintenance/alarm")).toEqual({ header: expect.any(Object) });
    const { hash } = await etcd.json("maintenance/hash");
    for (const revision of [0, header.revision]) {
      expect(await etcd.json("maintenance/hashkv", { revision })).toEqual({
        ...{ header: expect.any(Object), hash, hash_revision: header.revision },
      });
    }
    const hashAt = (offset: number) =>
      etcd.json("maintenance/hashkv", { revision: Number(header.revision) + offset });
    expect(await hashAt(1)).toMatchObject({ code: 11 });
    expect(await hashAt(-1)).toEqual(failure(12, "only the current revision has a hash"));
  });

  test("reject membership changes, and transfer leadership only to a voter", async () => {
    await using etcd = await servedEtcd({ nodes: 3 });
    const fixed = failure(12, "etcd clients cannot change the members");
    const unknown = failure(5, "etcdserver: member not found");
    const notLearner = failure(9, "etcdserver: can only promote a learner member");
    const change = (name: string, ID: number) => etcd.json(`cluster/member/${name}`, { ID });
    expect(await change("add", 4)).toEqual(fixed);
    for (const name of ["remove", "update", "promote"]) {
      expect(await change(name, 4)).toEqual(unknown);
      expect(await change(name, 3)).toEqual(name === "promote" ? notLearner : fixed);
    }
    const move = (targetID: number) => etcd.json("maintenance/transfer-leadership", { targetID });
    for (const id of [0, 4])
      expect(await move(id)).toEqual(failure(9, "etcdserver: bad leader transferee"));
    expect(await move(3)).toEqual({ header: expect.any(Object) });
    expect(etcd.actions).toEqual([{ kind: "transfer", node: 3 }]);
  });

  test("elect candidates one after another, and notify observers", async () => {
    await using etcd = await servedEtcd();
    const name = btoa("e");
    expect(await etcd.json("election/leader", { name })).toEqual(failure(2, "election: no leader"));
    for (const path of ["proclaim", "resign"]) {
      expect(await etcd.json(`election/${path}`)).toEqual(
        failure(2, '"leader" field must be provided'),
      );
    }
    for (const ID of [10, 11]) await etcd.post("lease/grant", { ID, TTL: 100_000 });
    const { header, leader } = await etcd.json("election/campaign", { name, lease: 10, value: a });
    expect(leader).toEqual({ name, key: btoa("e/a"), rev: header.revision, lease: "10" });
    const second = etcd.json("election/campaign", { name, lease: 11, value: btoa("c") });
    const observed = linesOf(await etcd.post("election/observe", { name }));
    const nextValue = async () => atob((await observed.next()).value.result.kv.value);
    expect(await nextValue()).toBe("a");
    await etcd.post("election/proclaim", { leader, value: b });
    expect(await nextValue()).toBe("b");
    expect(await etcd.json("election/leader", { name })).toMatchObject({ kv: { value: b } });
    await etcd.post("election/resign", { leader });
    expect(await second).toMatchObject({ leader: { key: btoa("e/b") } });
    expect(await nextValue()).toBe("c");
    expect(await etcd.json("election/proclaim", { leader, value: a })).toEqual(
      failure(2, "election: not leader"),
    );
    await etcd.post("lock/unlock", { key: btoa("e/b") });
    expect(await etcd.json("election/leader", { name })).toMatchObject({ code: 2 });
    await observed.return();
  });
});

describe("the health and metrics endpoints", () => {
  const text = "text/plain; charset=utf-8";
  const checks = ["data_corruption", "serializable_read", "linearizable_read", "non_learner"];
  const passed = (names: string[]) => `${names.map((name) => `[+]${name} ok\n`).join("")}ok\n`;

  test("pass all checks on a healthy member, both together and individually", async () => {
    await using etcd = await servedEtcd({ node: 1 });
    const ask = (path: string) => seen(etcd.get(path));
    expect(await ask("/health")).toEqual([200, json, { health: "true", reason: "" }]);
    expect(await ask("/readyz")).toEqual([200, text, "ok\n"]);
    expect(await ask("/readyz?verbose")).toEqual([200, text, passed(checks)]);
    expect(await ask("/livez?verbose")).toEqual([200, text, passed([checks[1]])]);
    for (const name of checks) {
      expect(await ask(`/readyz/${name}?verbose`)).toEqual([200, text, passed([name])]);
      const others = passed(checks.filter((other) => other !== name));
      expect(await ask(`/readyz?verbose&exclude=${name}`)).toEqual([200, text, others]);
    }
    for (const path of ["/readyz/x", "/health/x", "/livez/non_learner", "/livezz", "/x/livez"])
      expect([path, (await ask(path))[0]]).toEqual([path, 404]);
    const refused = await etcd.get("/livez", { method: "POST" });
    expect([refused.status, await refused.text()]).toEqual([405, "Method Not Allowed\n"]);
    expect(refused.headers.get("allow")).toBe("GET");
    expect(refused.headers.get("x-content-type-options")).toBe("nosniff");
    expect((await etcd.get("/livez")).headers.get("allow")).toBeNull();
  });

  test("distinguish a member without a leader from a member that is down", async () => {
    await using etcd = await servedEtcd({ nodes: 3, node: 1 });
    const ask = (path: string) => seen(etcd.get(path));
    // Let node 1 apply the new cluster's feature level first, even if it is a follower.
    await etcd.cluster.advance("1s");
    for (const node of [2, 3]) etcd.cluster.kill(node);
    await etcd.cluster.advance("5s");
    expect(await ask("/health")).toEqual([
      503,
      json,
      { health: "false", reason: "RAFT NO LEADER" },
    ]);
    expect(await ask("/health?serializable=true")).toMatchObject([200, json, { health: "true" }]);
    expect(await ask("/livez")).toEqual([200, text, "ok\n"]);
    expect(await ask("/readyz?exclude=non_learner&exclude=data_corruption")).toEqual([
      ...[503, text],
      "[+]serializable_read ok\n[-]linearizable_read failed: no leader is known\n\n",
    ]);
    expect(await etcd.json("maintenance/status")).toMatchObject({
      errors: ["etcdserver: no leader"],
    });
    expect((await etcd.json("cluster/member/list")).members).toHaveLength(3);
    expect(await etcd.json("cluster/member/list", { linearizable: true })).toHaveProperty("error");
    const headers = { "grpc-metadata-hasleader": "true" };
    const watch = await etcd.post("watch", { create_request: { key: a } }, { headers });
    expect((await Array.fromAsync(linesOf(watch))).at(-1)).toMatchObject({
      error: { grpc_code: 14 },
    });

    etcd.cluster.kill(1);
    const down = "the node of this server does not respond";
    expect(await ask("/livez")).toEqual([503, text, `[-]serializable_read failed: ${down}\n\n`]);
    expect(await ask("/health")).toMatchObject([503, json, { reason: `RANGE ERROR:${down}` }]);
    expect(await ask("/metrics")).toEqual([503, text, `${down}\n`]);
    expect(await etcd.json("maintenance/status")).toMatchObject({ code: 14 });
  });

  test.each([
    [2, ["etcd_server_has_leader 1"]],
    [null, [1, 2, 3].map((id) => `etcd_server_has_leader{node="${id}"} 1`)],
  ])("count calls in /metrics the way etcd does (gateway's node: %p)", async (node, leaders) => {
    await using etcd = await servedEtcd({ nodes: 3, node });
    for (const key of [a, b, ""]) await etcd.post("kv/put", { key });
    const closing = new AbortController();
    await etcd.post("watch", { create_request: { key: a } }, { signal: closing.signal });
    closing.abort();
    const labels = (method: string, service: string, type: string) =>
      `grpc_method="${method}",grpc_service="etcdserverpb.${service}",grpc_type="${type}"`;
    const [put, watch] = [labels("Put", "KV", "unary"), labels("Watch", "Watch", "bidi_stream")];
    const lines = await until(async () => {
      const all = (await (await etcd.get("/metrics")).text()).split("\n");
      return all.includes(`grpc_server_handled_total{grpc_code="Canceled",${watch}} 1`) && all;
    });
    expect(lines.filter((line) => line.startsWith("etcd_server_has_leader"))).toEqual(leaders);
    expect(lines).toContainValues([
      `etcd_server_id{server_id="${node ?? (await etcd.cluster.leader())}"} 1`,
      'etcd_server_version{server_version="3.7.4"} 1',
      'etcd_cluster_version{cluster_version="3.7"} 1',
      `grpc_server_started_total{${put}} 3`,
      `grpc_server_started_total{${labels("Snapshot", "Maintenance", "server_stream")}} 0`,
      `grpc_server_handled_total{grpc_code="OK",${put}} 2`,
      `grpc_server_handled_total{grpc_code="InvalidArgument",${put}} 1`,
      `grpc_server_handled_total{grpc_code="Unauthenticated",${put}} 0`,
      `grpc_server_handling_seconds_count{${put}} 3`,
    ]);
    expect(lines.filter((line) => line.includes("handling_seconds_count"))).toHaveLength(2);
    expect(lines.pop()).toBe("");
    // Every line must be valid in the Prometheus text format.
    for (const [at, line] of lines.entries()) {
      expect(line).toMatch(
        /^(# HELP \w+ \S.*|# TYPE \w+ (counter|gauge|histogram)|\w+(\{.+\})? [\d.e+-]+)$/,
      );
      const name = /^\w+/.exec(line)?.[0].replace(/(?<=_seconds)_(bucket|sum|count)$/, "");
      const type = lines.findLast((one, place) => place < at && one.startsWith("# TYPE"));
      if (name !== undefined) expect(type).toStartWith(`# TYPE ${name} `);
    }
  });
});

describe("the etcd server", () => {
  test("fails to start if its port is in use", async () => {
    await using etcd = await servedEtcd();
    const listen = { host: "127.0.0.1", port: etcd.server.port };
    const options = { listen, tls: null, target: etcd.target, identity: { node: null, urls: [] } };
    expect(await EtcdServer.listen(options).catch(({ code }) => code)).toBe("EADDRINUSE");
  });

  test("shuts down gracefully: it finishes active calls, cancels waiting calls and closes all connections", async () => {
    await using etcd = await servedEtcd();
    const { port } = etcd.server;
    for (const ID of [1, 2]) await etcd.post("lease/grant", { ID, TTL: 100_000 });
    await etcd.post("lock/lock", { name: a, lease: 1 });
    const queued = etcd.json("lock/lock", { name: a, lease: 2 });
    const queue = { key: btoa("a/"), range_end: btoa("a0") };
    await until(async () => (await etcd.json("kv/range", queue)).count === "2");
    const watch = await etcd.post("watch", { create_request: { key: b } });
    const grpcWatch = etcd.grpc.watch();
    grpcWatch.write({ create_request: { key: b } });
    await once(grpcWatch, "data");
    const grpcEnd = once(grpcWatch.resume(), "error");
    const [idle, slow] = [connect(port, "127.0.0.1"), connect(port, "127.0.0.1")];
    const idleEnd = once(idle.resume(), "close");
    const body = `{"key":"${a}"}`;
    const head = ["POST /v3/kv/put HTTP/1.1", "host: localhost", "expect: 100-continue"];
    slow.write([...head, `content-length: ${body.length}`, "", ""].join("\r\n"));
    await once(slow, "data");
    const answer = slow.toArray();

    const drained = etcd.server.drain();
    const stopped = "etcdserver: server stopped";
    expect(await queued).toEqual(failure(14, stopped));
    const lines = await Array.fromAsync(linesOf(watch));
    expect(lines.at(-1)).toMatchObject({ error: { message: stopped } });
    expect(await grpcEnd).toMatchObject([{ code: 14, details: stopped }]);
    await idleEnd;
    expect(await once(connect(port, "127.0.0.1"), "error")).toMatchObject([
      { code: "ECONNREFUSED" },
    ]);
    slow.write(body);
    expect((await answer).join("")).toMatch(/^HTTP\/1.1 200 OK\r\n.*connection: close\r\n/is);
    await drained;
    const boat = await etcd.cluster.connect();
    expect([await boat.get("a"), await boat.get("a/2")]).toMatchObject([{ key: "a" }, null]);
  });
});
