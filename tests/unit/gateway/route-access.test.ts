/**
 * Checks who may use each route of both gateways: with and without a secret, directly and through a
 * proxy, without a key and with each role. The HTTP server's rules are read from the manual.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { emptyBytes } from "../../../src/base/bytes.ts";
import { Client, realMachine } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { isProxied } from "../../../src/gateway/access.ts";
import { EtcdServer } from "../../../src/gateway/etcd/server.ts";
import { methodsByGrpcPath, methodsByJsonPath } from "../../../src/gateway/etcd/services.ts";
import { keyHeader } from "../../../src/gateway/key-header.ts";
import { Gateway, neededRoles } from "../../../src/gateway/server.ts";
import { connect } from "../../../src/index.ts";
import { nodeDefaults } from "../../../src/node/config.ts";
import { createLogger } from "../../../src/node/logger.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { startNode } from "../../../src/node/start-node.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { operationSchema } from "../../../src/operations/encoding.ts";
import { ensureSecretFile, readSecrets } from "../../../src/platform/secret-file.ts";
import { formatSecret } from "../../../src/platform/secret-text.ts";
import { encodeFrame, WebSocketNetwork } from "../../../src/platform/websocket-network.ts";
import { encodeHello } from "../../../src/protocol/channel/handshake.ts";
import { keysOf, wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { eventually } from "../../support/harness/real-cluster.ts";
import { until } from "./served-etcd.ts";

useFastMachine();

const anyPort = { host: "127.0.0.1", port: 0 };
const roles = ["reader", "client", "operator"];
const paths = {
  direct: {},
  "public name": { host: "boat.example" },
  "loopback name without a port": { host: "localhost" },
  "forwarding header": { "x-forwarded-for": "192.0.2.1" },
};
const [read, write] = [getOperation("a"), putOperation("a", emptyBytes)];

const manual = readFileSync(join(import.meta.dir, "../../../docs/reference/http.md"), "utf8");
const documentedRules = new Map(
  manual.matchAll(/^\| `(\w+ \/\w*)` \|.*\| (.+) \|$/gm).map(([, route, rule]) => [route, rule]),
);

/** Returns the refusal that the manual's rule demands, or "admitted". `role` is null without a key. */
function expectedAnswer(rule: string, { role, isShielded, path }) {
  if (rule.startsWith("Any access key")) return isShielded ? 403 : "admitted";
  if (rule === "None") return "admitted";
  if (rule.endsWith("none on loopback") && path === "direct" && !isShielded) return "admitted";
  const needed = rule.split(";")[0].toLowerCase();
  expect(roles).toContain(needed);
  if (roles.indexOf(role) < roles.indexOf(needed)) return 401;
  return rule.endsWith("client to write") && role === "reader" ? 403 : "admitted";
}

/** A valid request for each etcd method that validates its request before it checks the caller. */
function etcdRequestFor(path: string): object {
  const key = btoa("a");
  if (/Proclaim|Resign/.test(path)) return { leader: { key } };
  if (path.endsWith("/Txn")) return { success: [{ requestPut: { key } }] };
  if (path.endsWith("Watch/Watch")) return { createRequest: { key } };
  return { key, name: key, role: "team", perm: { key }, ID: 7, options: { no_password: true } };
}

test("the manual lists every route of the HTTP server", () => {
  expect([...documentedRules.keys()].sort()).toEqual([...neededRoles.keys()].sort());
});

test("a proxy is recognized by the host name or by a forwarding header", () => {
  const server = { port: 7100, origins: [] };
  const names = [
    ...["Forwarded", "Via", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "Client-IP"],
    ...["X-Original-Forwarded-For", "True-Client-IP", "CF-Connecting-IP"],
  ];
  expect(names.filter((name) => !isProxied(new Headers({ [name]: "" }), server))).toEqual([]);
  const hosts = ["LocalHost.:80", "127.0.0.2", "[::1]:7100", "localhost.example"];
  expect(hosts.filter((host) => isProxied(new Headers({ host }), server))).toEqual([
    "localhost.example",
  ]);
  expect(isProxied(new Headers({ trivia: "1", viable: "1" }), server)).toBe(false);
  const withoutPort = new Headers({ host: "[::1]" });
  const origins = ["https://boat.example"];
  expect([80, 443, 7100].filter((port) => isProxied(withoutPort, { port, origins }))).toEqual([
    7100,
  ]);
});

describe.each([true, false])("if the store has a secret: %p", (hasSecret) => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  const secretFile = hasSecret ? join(folder, "secret") : null;
  if (hasSecret) ensureSecretFile(secretFile);
  const keys = hasSecret ? keysOf(...readSecrets(secretFile)) : wellKnownKeys;
  const secretOf = (kind: string, from = keys) => ({ kind, bytes: from.of(kind)[0].bytes });
  let node: ReturnType<typeof startNode>;
  let target: Parameters<typeof Client.open>[0];

  beforeAll(async () => {
    const config = {
      ...{ ...nodeDefaults, memoryBytesMax: 2 ** 30, electionMsMin: 5000, join: null },
      ...{ id: 1, clusterId: 7, datagramBytesMax: 1200, peers: new Map([[1, anyPort]]) },
      ...{ listen: anyPort, advertise: anyPort, advertiseClient: null },
      ...{ dataFolder: folder, secretFile, repair: true, http: null, etcd: null },
    };
    node = startNode(config, createLogger("silent"), processHost());
    const address = await node.listening;
    target = { nodes: [{ id: 1, address }], cluster: 7, keys, datagramBytesMax: 1200 };
    const secret = formatSecret(secretOf("operator"));
    await using boat = await connect({
      nodes: `127.0.0.1:${address.port}`,
      secret,
      timeoutMs: 60_000,
    });
    await boat.put("a", "1");
  });
  afterAll(async () => {
    await node.stop();
    rmSync(folder, { recursive: true });
  });

  function startGateway(isInsecure: boolean, changes = {}) {
    const gateway = new Gateway({
      ...{ ...target, clusterId: 7, listen: anyPort, tls: null, ownNode: null, path: "" },
      ...{ hasSecret, isInsecure, origins: ["https://boat.example"], token: "link" },
      ...changes,
    });
    return { host: `127.0.0.1:${gateway.port}`, [Symbol.dispose]: () => void gateway.drain() };
  }

  test.each([false, true])("HTTP routes follow the manual (--insecure: %p)", async (isInsecure) => {
    using http = startGateway(isInsecure);
    for (const [path, forwarded] of Object.entries(paths)) {
      const isShielded = !hasSecret && !isInsecure;
      const rolesByKey = new Map([
        ["", null],
        ["link", "operator"],
        [formatSecret(secretOf("operator", wellKnownKeys)), null],
        ...roles.map((role) => [formatSecret(secretOf(role)), isShielded ? null : role]),
      ]);
      for (const [route, rule] of documentedRules)
        for (const [key, role] of rolesByKey) {
          const [method, pathname] = route.split(" ");
          const closing = new AbortController();
          const response = await fetch(`http://${http.host}${pathname}`, {
            method,
            headers: { ...forwarded, ...(key && { authorization: `Bearer ${key}` }) },
            body: method === "POST" ? operationSchema.encode(write) : undefined,
            signal: closing.signal,
          });
          if (isShielded && pathname === "/client")
            expect(await response.text()).toMatch(/secretFile.*cluster gateway --insecure/);
          closing.abort();
          const answer = [200, 400, 426].includes(response.status) ? "admitted" : response.status;
          const expected = expectedAnswer(rule, { role, isShielded, path });
          expect({ path, route, key, answer }).toEqual({ path, route, key, answer: expected });
          if (key !== "" && pathname !== "/")
            expect(response.headers.get("cache-control")).toBe("no-store");
        }
    }
    const headers = { origin: "https://other.example" };
    expect((await fetch(`http://${http.host}/client`, { headers })).status).toBe(403);
  });

  test("a key in Authorization takes precedence, unless it is not one of ours", async () => {
    using http = startGateway(!hasSecret);
    for (const [authorization, role] of [
      [`Bearer ${formatSecret(secretOf("reader"))}`, "reader"],
      ["Bearer of-the-proxy", "operator"],
    ]) {
      const headers = { authorization, [keyHeader]: "Bearer link" };
      const response = await fetch(`http://${http.host}/session`, { headers });
      expect(await response.json()).toMatchObject({ role });
      expect(response.headers.get(keyHeader)).toBe("received");
      expect(response.headers.get("cache-control")).toBe("no-store");
    }
  });

  test("a handshake depends on the node's secret, not on the gateway's", async () => {
    let warnings = 0;
    using http = startGateway(false, {
      hasSecret: true,
      keys: hasSecret ? keys : keysOf({ kind: "peer", bytes: new Uint8Array(32) }),
      onMissingSecret: () => warnings++,
    });
    const [roleKey] = keys.of("reader");
    const namedKey = { ...roleKey, keyInfo: { id: "ab".repeat(16), name: "web", child: null } };
    const nonce = new Uint8Array(16).fill(7);
    const clients = [paths.direct, paths["public name"], { origin: "https://boat.example" }];
    const handshakes = clients.flatMap((headers) =>
      [roleKey, namedKey].map((key) => {
        const socket = new WebSocket(`ws://${http.host}/client`, { headers });
        const hello = encodeHello({ role: "reader", nonce, keys: [key] });
        return new Promise((resolve) => {
          socket.onclose = ({ reason }) => resolve(reason);
          socket.onmessage = ({ data }) =>
            typeof data === "string"
              ? socket.send(encodeFrame(JSON.parse(data).nodes[0], hello))
              : resolve(data.includes(nonce) && "answered");
        }).finally(() => socket.close());
      }),
    );
    for (const outcome of await Promise.all(handshakes))
      expect(outcome).toBe(hasSecret ? "answered" : "the store has no secret");
    expect(warnings).toBe(hasSecret ? 0 : 1);
  });

  test("a gateway without a key asks the nodes whether it may serve a proxy [slow]", async () => {
    using http = startGateway(false, { hasSecret: false, keys: wellKnownKeys });
    const ask = () => fetch(`http://${http.host}/client`, { headers: paths["public name"] });
    const expected = hasSecret ? 426 : 403;
    await eventually(`status ${expected}`, async () => (await ask()).status === expected || null);
  });

  test("a WebSocket client has only the rights of its key [slow]", async () => {
    using http = startGateway(false);
    const check = async (path: string, role: string | null, operation) => {
      const open = (url: string) => new WebSocket(url, { headers: paths[path] });
      const openSocket = async (_, events) =>
        new WebSocketNetwork([`ws://${http.host}`], events, { clock: realMachine.clock, open });
      const client = await Client.open({
        ...target,
        keys: role === null ? wellKnownKeys : keysOf(secretOf(role)),
        machine: { ...realMachine, openSocket },
      });
      const isAdmitted = hasSecret && role !== null;
      const isAllowed = isAdmitted && (role !== "reader" || operation === read);
      const { kind } = await new Connection(client).send({ operation }, isAdmitted ? 30_000 : 1000);
      client.close();
      expect([path, role, kind]).toEqual([path, role, isAllowed ? "committed" : "failed"]);
    };
    await Promise.all(
      Object.keys(paths).flatMap((path) =>
        [null, ...roles].flatMap((role) => [read, write].map((one) => check(path, role, one))),
      ),
    );
  });

  async function startEtcd(hostNames: readonly string[]) {
    const warnings: string[] = [];
    const server = await EtcdServer.listen({
      ...{ listen: anyPort, tls: null, target, hostNames, identity: { node: null, urls: [] } },
      observe: async () => [],
      warn: (text) => warnings.push(text),
    });
    const url = `http://127.0.0.1:${server.port}`;
    const session = connectHttp2(url);
    return {
      url,
      warnings,
      /** Returns the first part of the response. */
      async json(path: string, request: object, headers = {}): Promise<string> {
        const closing = new AbortController();
        const init = { method: "POST", body: JSON.stringify(request), signal: closing.signal };
        const response = await fetch(`${url}${path}`, { ...init, headers });
        const { value } = await response.body.getReader().read();
        closing.abort();
        return `${Buffer.from(value)}`;
      },
      /** Returns the first message, or the text of the error. */
      grpc(path: string, request: object, { host = "localhost", ...headers }): Promise<string> {
        const type = methodsByGrpcPath.get(path).request;
        const message = type.encode(type.messageFromJson(request));
        const stream = session.request({
          ...{ ":method": "POST", ":path": path, ":authority": host },
          ...{ "content-type": "application/grpc", te: "trailers", ...headers },
        });
        stream.end(Buffer.from([0, 0, 0, 0, message.length, ...message]));
        return new Promise<string>((resolve, reject) => {
          const onStatus = ({ "grpc-message": text }) => text && resolve(decodeURIComponent(text));
          stream.on("response", onStatus).on("trailers", onStatus).on("error", reject);
          stream.on("data", (data) => resolve(`${data}`));
        }).finally(() => stream.close());
      },
      [Symbol.dispose]() {
        session.destroy();
        server.stop();
      },
    };
  }

  test("the etcd server warns of a public host name without authentication", async () => {
    using unlisted = await startEtcd([]);
    using etcd = await startEtcd(["boat.example"]);
    expect(await until(() => etcd.warnings[0])).toMatch(/boat\.example.*etcdctl auth enable/);
    expect(unlisted.warnings).toEqual([]);
  });

  test("etcd routes are open until authentication is enabled [slow]", async () => {
    using etcd = await startEtcd(["boat.example"]);
    const jsonPaths = new Map([...methodsByJsonPath].map(([path, method]) => [method, path]));
    const must = async (path: string, request: object) => {
      const response = JSON.parse(await etcd.json(`/v3/${path}`, request));
      expect(response).toHaveProperty("header");
      return response;
    };
    /** Calls every method over both transports, and checks which calls are refused. */
    const checkMethods = async (authorization: string, isAdmitted: (path: string) => boolean) => {
      for (const forwarded of Object.values(paths)) {
        const headers = { ...forwarded, ...(authorization && { authorization }) };
        for (const probe of ["version", "health", "livez", "readyz", "metrics"])
          expect((await fetch(`${etcd.url}/${probe}`, { headers })).status).toBe(200);
        for (const [path, method] of methodsByGrpcPath) {
          if (path.endsWith("/AuthDisable") && isAdmitted(path)) continue;
          const request = etcdRequestFor(path);
          // An admitted lock call with an unknown lease fails instead of waiting.
          if (/\/(Lock|Campaign)$/.test(path)) request.lease = 404;
          const answers = [await etcd.grpc(path, request, headers)];
          if (jsonPaths.has(method))
            answers.push(await etcd.json(jsonPaths.get(method), request, headers));
          for (const answer of answers) {
            const isRefused = /user name is empty|invalid auth token|permission denied/.test(
              answer,
            );
            expect([path, answer, isRefused]).toEqual([path, answer, !isAdmitted(path)]);
          }
        }
      }
    };
    await must("kv/put", { key: btoa("a/leader") });
    await checkMethods("", () => true);

    const hashedPassword = btoa(Bun.password.hashSync("word", { algorithm: "bcrypt", cost: 4 }));
    for (const name of ["root", "guest"]) await must("auth/user/add", { name, hashedPassword });
    await must("auth/user/grant", { user: "root", role: "root" });
    await must("auth/enable", {});
    using secured = await startEtcd(["boat.example"]);
    await checkMethods("", (path) => /Health\/|Authenticate|AuthStatus/.test(path));
    for (const role of roles)
      await checkMethods(formatSecret(secretOf(role)), (path) =>
        /Health\/|Authenticate/.test(path),
      );
    // The guest has no roles.
    const methodsByUser = {
      guest: /Health\/|Authenticate|Status|Lease\/|MemberList|Alarm/,
      root: /./,
    };
    for (const name of Object.keys(methodsByUser)) {
      const { token } = await must("auth/authenticate", { name, password: "word" });
      await checkMethods(token, (path) => methodsByUser[name].test(path));
    }
    expect(secured.warnings).toEqual([]);
  });
});
