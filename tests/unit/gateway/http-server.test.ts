/**
 * Tests the HTTP gateway against a node in this process: the role that each route requires, its
 * responses, and graceful shutdown.
 */

import { afterAll, beforeAll, describe, expect, spyOn, test } from "bun:test";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect as connectTcp } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { readerTokenOf } from "../../../src/gateway/access.ts";
import { readsSchema, repliesSchema } from "../../../src/gateway/read-batch.ts";
import { Gateway, neededRoles } from "../../../src/gateway/server.ts";
import { connect } from "../../../src/index.ts";
import { nodeDefaults } from "../../../src/node/config.ts";
import { createLogger } from "../../../src/node/logger.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { startNode } from "../../../src/node/start-node.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { operationSchema, replySchema } from "../../../src/operations/encoding.ts";
import { formatSecret } from "../../../src/platform/secret-text.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { linesOf, until } from "./served-etcd.ts";

useFastMachine();

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
const anyPort = { host: "127.0.0.1", port: 0 };
let node: ReturnType<typeof startNode>;
let address: typeof anyPort;

beforeAll(async () => {
  const config = {
    ...{ ...nodeDefaults, memoryBytesMax: 2 ** 30, electionMsMin: 5000 },
    ...{ id: 1, clusterId: 7, datagramBytesMax: 1200, peers: new Map([[1, anyPort]]), join: null },
    ...{ listen: anyPort, advertise: anyPort, advertiseClient: null },
    ...{ dataFolder: folder, secretFile: null, repair: true, http: null, etcd: null },
  };
  node = startNode(config, createLogger("silent"), processHost());
  address = (await node.listening)!;
  await using boat = await connect({ nodes: `127.0.0.1:${address.port}`, timeoutMs: 60_000 });
  await boat.put("first", "1");
});
afterAll(async () => {
  await node.stop();
  rmSync(folder, { recursive: true });
});

const roles = ["nobody", "reader", "client", "operator"];
const keyOf = (kind: string) =>
  kind === "nobody"
    ? {}
    : { authorization: `Bearer ${formatSecret({ kind, bytes: wellKnownKeys.of(kind)[0].bytes })}` };

function startGateway(options: object = {}) {
  const actions = [];
  const gateway = new Gateway({
    ...{ listen: anyPort, tls: null, nodes: [{ id: 1, address }], ownNode: null, clusterId: 7 },
    ...{
      keys: wellKnownKeys,
      hasSecret: true,
      isInsecure: true,
      origins: [],
      path: "",
      token: "link",
    },
    ...{ datagramBytesMax: 1200, controlsProcesses: true },
    control: async (action, members) => void actions.push([action, members.length]),
    ...options,
  });
  const host = `127.0.0.1:${gateway.port}`;
  const ask = (route: string, headers: object = keyOf("operator"), init: RequestInit = {}) => {
    const [method, path] = route.split(" ");
    return fetch(`http://${host}${path}`, { method, headers, ...init });
  };
  return {
    ...{ gateway, host, actions, ask },
    async status(route: string, headers?: object) {
      const closing = new AbortController();
      const { status } = await ask(route, headers, { signal: closing.signal });
      closing.abort();
      return status;
    },
    async seen(...asked: Parameters<typeof ask>) {
      const response = await ask(...asked);
      return [response.status, await response.json()];
    },
    /**
     * Starts a request and holds back most of its body. Returns a function that sends the rest and
     * resolves with the response.
     */
    async begin(path: string, body: string) {
      const socket = connectTcp(gateway.port, "127.0.0.1");
      const head = [`POST ${path} HTTP/1.1`, "host: localhost", "authorization: Bearer link"];
      socket.write([...head, `content-length: ${body.length}`, "", body[0]].join("\r\n"));
      await once(socket, "connect");
      await ask("GET /");
      return async () => {
        socket.write(body.slice(1));
        return `${await once(socket, "data").finally(() => socket.destroy())}`;
      };
    },
    // Do not await the drain, because it includes a delay that the tests do not need to wait for.
    [Symbol.dispose]: () => void gateway.drain(),
  };
}

/**
 * The expected status of each route, for each role in `roles`. The requests have no body and are
 * not WebSocket upgrades.
 */
const statusesByRoute = {
  "GET /": [200, 200, 200, 200],
  "GET /livez": [200, 200, 200, 200],
  "GET /readyz": [200, 200, 200, 200],
  "GET /metrics": [200, 200, 200, 200],
  "GET /status": [200, 200, 200, 200],
  "GET /client": [426, 426, 426, 426],
  "GET /session": [401, 200, 200, 200],
  "GET /feed": [401, 200, 200, 200],
  "POST /request": [401, 400, 400, 400],
  "POST /control": [401, 401, 401, 400],
};

describe("every route", () => {
  test.each(["", "/boat"])(
    "requires the right role, including for HEAD requests and under the base path %p",
    async (path) => {
      using http = startGateway({ path });
      expect([...neededRoles.keys()]).toEqual(Object.keys(statusesByRoute));
      for (const [route, expected] of Object.entries(statusesByRoute)) {
        const below = route.replace(" ", ` ${path}`).replace(/(?<=t)\/$/, "");
        for (const asked of new Set([route, below, below.replace("GET", "HEAD")])) {
          const statuses = await Promise.all(roles.map((role) => http.status(asked, keyOf(role))));
          expect([asked, statuses]).toEqual([asked, expected]);
        }
      }
      for (const route of ["POST /", "GET /request", "GET /boatlivez", "GET /other/livez"])
        expect(await http.seen(route)).toEqual([404, { error: `${route} does not exist` }]);
      expect(await http.seen(`GET /peer:${"0".repeat(64)}`)).toEqual([
        404,
        { error: "GET /peer:<hidden> does not exist" },
      ]);
    },
  );

  test("except the health checks is rejected on a network interface without a certificate", async () => {
    using http = startGateway({ listen: { host: "0.0.0.0", port: 0 } });
    const error = "without a certificate and a secret, only /livez and /readyz exist";
    for (const route of Object.keys(statusesByRoute)) {
      if (route.endsWith("z")) expect(await http.status(route, { host: "db-1" })).toBe(200);
      else expect(await http.seen(route)).toEqual([403, { error }]);
    }
  });

  test("names the Bearer scheme in a response with status 401, and in no other", async () => {
    using http = startGateway();
    for (const route of ["GET /session", "HEAD /feed", "POST /control", "GET /", "GET /other"]) {
      const { status, headers } = await http.ask(route, {});
      const expected = status === 401 ? 'Bearer realm="rusty-boat"' : null;
      expect([route, headers.get("www-authenticate")]).toEqual([route, expected]);
    }
  });

  test("explains which key it requires", async () => {
    using http = startGateway();
    const needs = "GET /session needs a key: Authorization: Bearer reader:…";
    const withKey = (key: string) => http.seen("GET /session", { authorization: key });
    for (const key of ["Bearer wrong", "Bearer x named:a", "Basic Bearer named:a"])
      expect(await withKey(key)).toEqual([401, { error: needs }]);
    const error = `${needs}; a named key works only through the WebSocket, GET /client`;
    for (const key of ["Bearer named:a:1", "bearer  child:a:1"])
      expect(await withKey(key)).toEqual([401, { error }]);
    expect(await http.seen("POST /control", {})).toEqual([
      401,
      { error: "POST /control needs a key: Authorization: Bearer operator:…" },
    ]);
  });
});

test("foreign host names and origins are rejected unless they are listed", async () => {
  const [listed, other] = ["https://proxy.example", "https://other.example"];
  using http = startGateway({ origins: [listed] });
  const key = keyOf("reader");
  const cases = [
    ["GET /livez", { host: "proxy.example" }, 200],
    ["GET /livez", { host: "other.example" }, 421],
    ["GET /livez", { origin: `http://${http.host}` }, 200],
    ["GET /livez", { origin: listed, host: "proxy.example:8080" }, 200],
    ["GET /livez", { origin: listed }, 403],
    ["GET /livez", { origin: listed, ...key }, 200],
    ["GET /livez", { origin: other, ...key }, 403],
    ["GET /client", { origin: listed }, 426],
    ["GET /client", { origin: "http://localhost:5173" }, 426],
    ["GET /client", { origin: other, ...key }, 403],
  ];
  for (const [route, headers, status] of cases) {
    const response = await http.ask(route, headers);
    expect([route, headers, response.status]).toEqual([route, headers, status]);
    if (status === 403 || status === 421) expect(await response.text()).toContain("--http-origin");
  }
  const socket = connectTcp(http.gateway.port, "127.0.0.1");
  socket.write("GET /livez HTTP/1.0\r\n\r\n");
  expect(`${await once(socket, "data")}`).toMatch(/^HTTP\/1.\d 200/);
  socket.destroy();
});

test("GET and HEAD return the same headers, which stop other sites from embedding the web UI and caches from storing the feed", async () => {
  using http = startGateway();
  const policy =
    "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; img-src data:; connect-src 'self'; frame-ancestors 'none'";
  const headersByPath = {
    "/": {
      ...{ "content-type": "text/html; charset=utf-8", "content-security-policy": policy },
      ...{ "referrer-policy": "no-referrer", "cache-control": "no-cache" },
    },
    "/livez": { "content-type": "text/plain;charset=utf-8" },
    "/metrics": { "content-type": expect.stringContaining("version=0.0.4") },
    "/feed": {
      ...{ "content-type": "application/x-ndjson", "cache-control": "no-store" },
      "x-accel-buffering": "no",
    },
  };
  for (const [path, expected] of Object.entries(headersByPath)) {
    for (const method of ["GET", "HEAD"]) {
      const { headers } = await http.ask(`${method} ${path}`);
      expect(headers.toJSON()).toMatchObject(expected);
      expect(headers.get("connection")).not.toBe("close");
    }
  }
  expect(await (await http.ask("GET /")).text()).toStartWith("<!doctype html>");
});

test("a separate gateway is alive without any node, and ready while the cluster answers [slow]", async () => {
  const stopped = { id: 2, address: { host: "127.0.0.1", port: await freePorts() } };
  const statuses = (http: ReturnType<typeof startGateway>, ...paths: string[]) =>
    Promise.all(paths.map((path) => http.status(`GET ${path}`)));
  using serving = startGateway({ nodes: [stopped, { id: 1, address }] });
  expect(await statuses(serving, "/livez", "/readyz")).toEqual([200, 200]);
  expect(await (await serving.ask("GET /readyz?verbose")).text()).toBe(
    "[+]read ok\nreadyz check passed\n",
  );
  {
    const failure = { kind: "no-leader", reason: "there is no leader" };
    using _ = spyOn(Connection.prototype, "send").mockResolvedValue({ kind: "failed", failure });
    expect(await statuses(serving, "/livez", "/readyz")).toEqual([200, 503]);
  }
  using alone = startGateway({ nodes: [stopped] });
  using supervised = startGateway({ nodes: [stopped], isSupervised: true });
  expect(
    await Promise.all([
      statuses(alone, "/livez", "/readyz", "/livez?nodes"),
      statuses(supervised, "/livez"),
    ]),
  ).toEqual([[200, 503, 503], [503]]);
});

test("health and metrics describe only the gateway's own node if it has one, but status describes all", async () => {
  const stopped = { id: 2, address: { host: "127.0.0.1", port: await freePorts() } };
  const nodes = [{ id: 1, address }, stopped];
  using own = startGateway({ nodes, ownNode: nodes[0] });
  const text = async (http: typeof own, route: string) => (await http.ask(route)).text();
  expect(await text(own, "GET /readyz")).toBe("ok\n");
  expect(await text(own, "GET /livez?verbose")).toBe(
    "[+]event-loop ok\n[+]disk ok\nlivez check passed\n",
  );
  expect(await text(own, "GET /metrics")).toContain('etcd_server_has_leader{node="1"} 1');
  const described = { id: 1, address: `127.0.0.1:${address.port}`, error: null, role: "leader" };
  expect(await own.seen("GET /status")).toMatchObject([200, { state: "well", nodes: [described] }]);

  using down = startGateway({ nodes, ownNode: stopped });
  expect(await down.status("GET /livez")).toBe(503);
  expect(await down.seen("GET /status")).toMatchObject([
    200,
    { state: "well", nodes: [described] },
  ]);

  const unknown = { ...stopped, id: null };
  using unnamed = startGateway({ nodes: [unknown, nodes[0]], ownNode: unknown });
  expect((await unnamed.seen("GET /status"))[1].nodes).toMatchObject([
    {
      id: null,
      address: `127.0.0.1:${stopped.address.port}`,
      error: expect.any(String),
      matches: {},
    },
    described,
  ]);
});

test("/session returns the caller's role and a read-only key for links", async () => {
  using http = startGateway();
  const linkKey = readerTokenOf("link");
  for (const [key, role] of [
    ["link", "operator"],
    [linkKey, "reader"],
  ]) {
    expect(await http.seen("GET /session", { authorization: `Bearer ${key}` })).toEqual([
      200,
      { role, controlsProcesses: true, linkKey },
    ]);
  }
  using plain = startGateway({ token: null, controlsProcesses: false });
  expect(await plain.seen("GET /session", keyOf("client"))).toEqual([
    200,
    { role: "client", controlsProcesses: false, linkKey: null },
  ]);
});

test("/session names the data folder only to an operator", async () => {
  using http = startGateway({ dataFolder: "/srv/state" });
  const folderFor = async (headers) => (await http.seen("GET /session", headers))[1].dataFolder;
  expect(await folderFor(keyOf("operator"))).toBe("/srv/state");
  expect(await folderFor(keyOf("client"))).toBeUndefined();
});

test("/request executes an operation with the caller's permissions", async () => {
  using http = startGateway();
  using send = spyOn(Connection.prototype, "send");
  const execute = async (role: string, operation: object, search = "") => {
    const body = operationSchema.encode(operation);
    const response = await http.ask(`POST /request${search}`, keyOf(role), { body });
    if (!response.ok) return [response.status, (await response.json()).error];
    expect(response.headers.get("content-type")).toBe("application/octet-stream");
    return replySchema.decode(await response.bytes());
  };
  const value = encodeUtf8("x".repeat(1 << 20));
  expect(await execute("reader", putOperation("k", value))).toEqual([403, "a reader cannot write"]);
  expect(await execute("client", putOperation("k", value))).toMatchObject({ kind: "written" });
  for (const search of ["", "?stale"])
    expect((await execute("reader", getOperation("k"), search)).value).toEqual(value);
  const change = { kind: "users", change: { kind: "add-role", role: "team" } };
  expect(await execute("client", { kind: "access", change })).toEqual([
    403,
    "only an operator key may manage named keys",
  ]);
  expect(await execute("operator", { kind: "access", change })).toMatchObject({ kind: "access" });
  expect(await http.seen("POST /request")).toEqual([
    400,
    { error: "the body is not an operation" },
  ]);

  expect(send.mock.calls.map(([{ consistency }]) => consistency).slice(1, 3)).toEqual([
    "linearizable",
    "stale",
  ]);

  for (const [applied, effect] of [
    ["no", "nothing was changed"],
    ["unknown", "the outcome is unknown"],
  ]) {
    send.mockResolvedValue({
      kind: "failed",
      failure: { kind: "timeout", reason: "late", applied },
    });
    const body = operationSchema.encode(putOperation("k", encodeUtf8("")));
    expect(await http.seen("POST /request", keyOf("client"), { body })).toEqual([
      503,
      { error: `${effect}: late`, code: "timeout", applied },
    ]);
  }
});

test("/request?batch answers reads in order, up to a size, and refuses a write", async () => {
  using http = startGateway();
  const put = putOperation("large", encodeUtf8("x".repeat(1 << 16)));
  await http.ask("POST /request", keyOf("client"), { body: operationSchema.encode(put) });
  const ask = (operations: readonly object[]) =>
    http.ask("POST /request?batch", keyOf("client"), { body: readsSchema.encode(operations) });
  const kindsOf = async (keys: readonly string[]) => {
    const response = await ask(keys.map((key) => getOperation(key)));
    return repliesSchema.decode(await response.bytes()).map(({ kind }) => kind);
  };
  expect(await kindsOf(["missing", "large"])).toEqual(["absent", "found"]);
  expect((await kindsOf(Array(100).fill("missing"))).length).toBe(100);
  expect((await kindsOf(Array(100).fill("large"))).length).toBeLessThan(100);
  expect((await ask([getOperation("large"), put])).status).toBe(400);
});

test("/control forwards an action, and explains why it failed", async () => {
  const body = '{"kind":"heal"}';
  using http = startGateway();
  expect(await http.seen("POST /control", undefined, { body })).toEqual([200, { ok: true }]);
  expect(await http.seen("POST /control")).toEqual([400, { error: "the body is not an action" }]);
  expect(http.actions).toEqual([[{ kind: "heal" }, 1]]);
  const refusal = new OperatorError({ message: "no", reason: "because", suggestions: [] });
  for (const [thrown, status, error] of [
    [refusal, 409, "no: because"],
    [new Error("bug"), 500, "bug"],
  ]) {
    using failing = startGateway({ control: () => Promise.reject(thrown) });
    expect(await failing.seen("POST /control", undefined, { body })).toEqual([status, { error }]);
  }
});

test("/feed sends past activity and then live activity, and closing a feed frees its slot", async () => {
  using http = startGateway();
  await using boat = await connect({ nodes: `ws://${http.host}`, timeoutMs: 60_000 });
  await boat.put("earlier", "1");
  const entries = [];
  const closing = new AbortController();
  const feed = linesOf(await http.ask("GET /feed", undefined, { signal: closing.signal }));
  const readUntil = async (key: string) => {
    while (!entries.some((entry) => entry.key === key))
      entries.push(...((await feed.next()).value.activity?.entries ?? []));
  };
  await readUntil("earlier");
  await boat.put("later", "1");
  await readUntil("later");
  // Compare indexes instead of keys, because a retried put can be in the log twice.
  expect(new Set(entries.map(({ index }) => index)).size).toBe(entries.length);
  const others = await Promise.all(Array.from({ length: 31 }, () => http.ask("GET /feed")));
  expect(others.map(({ status }) => status)).toEqual(new Array(31).fill(200));
  expect(await http.seen("GET /feed")).toEqual([503, { error: "too many web UI tabs are open" }]);
  closing.abort();
  await until(async () => (await http.status("GET /feed")) === 200);
});

test("/feed reports the faults when it opens, and again whenever they change", async () => {
  const faults = [{ at: 1, halted: [], cutLinks: ["1>2"] }];
  using http = startGateway({ readFaults: async () => [...faults] });
  const feed = linesOf(await http.ask("GET /feed"));
  const next = async () => (await feed.next()).value.faults;
  expect([await next(), await next()]).toEqual([faults, undefined]);
  faults.push({ at: 2, halted: [], cutLinks: [] });
  await until(async () => (await next())?.length === 2);
});

test("a draining gateway closes feeds and WebSockets, and finishes the requests in progress", async () => {
  const http = startGateway();
  const feed = await http.ask("GET /feed");
  await feed.clone().body!.getReader().read();
  const webSocket = new WebSocket(`ws://${http.host}/client`);
  const [{ data }] = await once(webSocket, "message");
  expect(JSON.parse(data)).toEqual({
    nodes: [`127.0.0.1:${address.port}`],
    datagramBytesMax: 1200,
  });
  const closed = once(webSocket, "close");
  const finish = await http.begin("/control", '{"kind":"heal"}');
  const drained = http.gateway.drain();
  expect(await feed.text()).toEndWith("}\n");
  expect(await closed).toMatchObject([{ code: 1001, reason: "the server stops" }]);
  expect(await finish()).toMatch(/^HTTP\/1.1 200 OK\r\n.*connection: close\r\n/is);
  await drained;
  await expect(http.ask("GET /livez")).rejects.toThrow();
});
