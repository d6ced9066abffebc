/**
 * Tests the lifecycle of gateways in real processes, covering certificates, a gateway that is down,
 * plain HTTP and SIGTERM.
 */
import { afterEach, beforeAll, expect, test } from "bun:test";
import { once } from "node:events";
import { copyFileSync, readFileSync, rmSync } from "node:fs";
import net from "node:net";
import { join } from "node:path";
import tls from "node:tls";
import { lockRequest, putRequest, watchRequest } from "../../../src/gateway/etcd/messages.ts";
import { type CertificatePaths, createCertificate } from "../../support/harness/certificates.ts";
import { frameTypes, GrpcPeer, grpcMessage } from "../../support/harness/grpc-peer.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const ports = { http: basePort - 1, node: basePort, etcd: basePort + 1 } as const;
const [http, etcd] = [`127.0.0.1:${ports.http}`, `127.0.0.1:${ports.etcd}`];
const nodes = `--nodes=127.0.0.1:${ports.node}`;
const processes: Bun.Subprocess[] = [];
let folder = temporaryFolder();

beforeAll(buildExecutable);
afterEach(async () => {
  for (const child of processes) child.kill();
  await Promise.all(processes.splice(0).map(({ exited }) => exited));
  rmSync(folder, { recursive: true, force: true });
  folder = temporaryFolder();
});

function start(...words: readonly string[]) {
  const child = Bun.spawn([executable, ...words, `--data=${folder}`], {
    stdin: "ignore",
    stdout: "ignore",
    stderr: "pipe",
  });
  processes.push(child);
  return child;
}

const nodeWords = ["node", "--id=1", "--insecure", `--listen=127.0.0.1:${ports.node}`];
const upWords = ["cluster", "up", "1", `--base-port=${ports.node}`];
const ask = (url: string, init: BunFetchRequestInit = {}) =>
  fetch(url, { keepalive: false, tls: { rejectUnauthorized: false }, ...init }).catch(() => null);
const untilOk = (url: string) =>
  eventually(url, async () => ((await ask(url))?.ok ? true : null), 60_000);
const post = (address: string, path: string, body: object) =>
  ask(`http://${address}/v3/${path}`, { method: "POST", body: JSON.stringify(body) });

/**
 * Sends an HTTP/1.1 request, except for the last byte of its body. Returns a function that sends
 * that byte and returns the response.
 */
async function beginRequest(
  port: number,
  head: string,
  body: string,
): Promise<() => Promise<string>> {
  const socket = net.connect(port, "127.0.0.1");
  const headers = `host: localhost\r\nexpect: 100-continue\r\ncontent-length: ${body.length}`;
  socket.write(`${head}\r\n${headers}\r\n\r\n${body.slice(0, -1)}`);
  await once(socket, "data");
  return async () => {
    socket.write(body.slice(-1));
    let response = "";
    for await (const chunk of socket) {
      response += chunk;
      // Every response body is a JSON object, so a closing brace marks its end.
      if (response.includes("}")) break;
    }
    return response;
  };
}

test.each([
  ["node", nodeWords],
  ["cluster up", upWords],
])(
  "on SIGTERM, `%s` finishes the in-flight calls of both gateways before the node stops",
  async (name, words) => {
    const child = start(...words, `--http=${http}`, `--etcd=${etcd}`, "--etcd-insecure");
    await untilOk(`http://${etcd}/health`);
    await untilOk(`http://${http}/readyz`);
    await post(etcd, "lock/lock", { name: btoa("l") });
    const peer = new GrpcPeer(net.connect(ports.etcd, "127.0.0.1"));
    const put = peer.open("/etcdserverpb.KV/Put");
    const watch = peer.open("/etcdserverpb.Watch/Watch");
    const create = watchRequest.messageFromJson({ create_request: { key: btoa("w") } });
    peer.send(watch, grpcMessage(watchRequest.encode(create)), { isLast: false });
    const lock = peer.open("/v3lockpb.Lock/Lock");
    peer.send(lock, grpcMessage(lockRequest.encode(lockRequest.create({ name: "l" }))));
    await peer.find(({ stream }) => stream === watch);
    const finishPut = await beginRequest(ports.etcd, "POST /v3/kv/put HTTP/1.1", '{"key":"YQ=="}');
    const finishRange = await beginRequest(
      ports.etcd,
      "POST /v3/kv/range HTTP/1.1",
      JSON.stringify({ key: btoa("l/"), range_end: btoa("l0") }),
    );
    const key = name === "node" ? null : readFileSync(join(folder, "secret"), "utf8").trim();
    const finishControl =
      key === null
        ? null
        : await beginRequest(
            ports.http,
            `POST /control HTTP/1.1\r\nauthorization: Bearer ${key}`,
            '{"kind":"heal"}',
          );

    child.kill("SIGTERM");
    await peer.find(({ type }) => type === frameTypes.goAway);
    await peer.answerPing();
    expect(await ask(`http://${etcd}/version`)).toBeNull();
    for (const stream of [watch, lock])
      expect(await peer.status(stream)).toBe("14 etcdserver: server stopped");
    peer.send(put, grpcMessage(putRequest.encode(putRequest.create({ key: "late" }))));
    expect(await peer.status(put)).toBe("0");
    await peer.closed;
    if (finishControl !== null) expect(await finishControl()).toStartWith("HTTP/1.1 200");
    expect(await finishPut()).toMatch(/^HTTP\/1.1 200.*connection: close/is);
    // Only the lock holder is left in the lock's queue.
    expect(await finishRange()).toContain('"count":"1"');
    await child.exited;
  },
);

test.each([
  ["node", nodeWords],
  ["cluster up", upWords],
])(
  "under `%s`, /readyz and doctor report a gateway that is down until it recovers",
  async (_, words) => {
    const { pid } = start(...words, `--http=${http}`, `--etcd=${etcd}`, "--etcd-insecure");
    await untilOk(`http://${etcd}/version`);
    const children = Bun.spawnSync(["ps", "-A", "-ww", "-o", "pid=,ppid=,args="]).stdout.toString();
    const gateway = Number(new RegExp(`(\\d+) +${pid} .*cluster etcd`).exec(children)![1]);
    // Pause the parent, so that it cannot restart the gateway before this test has taken the port.
    process.kill(pid, "SIGSTOP");
    process.kill(gateway, "SIGKILL");
    const listen = { hostname: "127.0.0.1", port: ports.etcd, socket: { data: () => undefined } };
    const other = await eventually("the port is free", () =>
      Promise.try(() => Bun.listen(listen)).catch(() => null),
    ).finally(() => process.kill(pid, "SIGCONT"));
    const reason = `the etcd API is not being served: cannot serve the etcd API on ${etcd}`;
    await eventually("/readyz has the reason", async () => {
      const response = await ask(`http://${http}/readyz`);
      return response?.status === 503 && (await response.text()).includes(reason) ? true : null;
    });
    expect((await ask(`http://${http}/livez`))?.status).toBe(200);
    const doctor = await runExecutable(["cluster", "doctor", nodes, `--data=${folder}`]);
    expect(doctor.stdout).toContain(reason);
    expect(doctor.exit).not.toBe(0);
    other.stop(true);
    await untilOk(`http://${http}/readyz`);
  },
);

/**
 * Opens a TLS connection with a client certificate. Resolves to null if the server rejects the
 * connection.
 */
const connectTls = (port: number, own: CertificatePaths) =>
  new Promise<tls.TLSSocket | null>((resolve) => {
    const files = { cert: readFileSync(own.certificate), key: readFileSync(own.key) };
    const socket = tls.connect({ port, host: "127.0.0.1", rejectUnauthorized: false, ...files });
    socket.on("error", () => resolve(null)).on("close", () => resolve(null));
    socket.once("data", () => resolve(socket));
    socket.write("HEAD /livez HTTP/1.1\r\nhost: localhost\r\n\r\n");
  });

test.skipIf(lacksProgram("openssl"))(
  "both gateways validate their certificates and reload them when the files change",
  async () => {
    const [first, second] = [
      createCertificate(folder, "first"),
      createCertificate(folder, "second"),
    ];
    const used = createCertificate(folder, "used");
    const install = ({ certificate, key }: CertificatePaths): void => {
      copyFileSync(certificate, used.certificate);
      copyFileSync(key, used.key);
    };
    const flagsOf = (name: string) => [
      `--${name}-cert=${used.certificate}`,
      `--${name}-key=${used.key}`,
    ];
    const httpFlags = [`--http=${http}`, ...flagsOf("http")];
    const etcdFlags = [`--etcd=${etcd}`, ...flagsOf("etcd"), `--etcd-ca=${used.certificate}`];

    install({ ...first, key: second.key });
    for (const words of [
      [...nodeWords, ...httpFlags, "--check"],
      [...nodeWords, ...etcdFlags],
      [...upWords, ...etcdFlags],
    ])
      expect(await runExecutable([...words, `--data=${folder}/refused`])).toMatchObject({
        exit: 2,
        stderr: expect.stringContaining("does not match the certificate"),
      });

    install(first);
    start(...nodeWords, ...httpFlags, ...etcdFlags);
    await untilOk(`https://${http}/readyz`);
    const open = await eventually("the etcd API is served", () => connectTls(ports.etcd, first));
    expect(open.getPeerCertificate().subject.CN).toBe("first");
    install(second);
    for (const port of [ports.http, ports.etcd])
      await eventually("the new certificate is served", async () => {
        const socket = await connectTls(port, second);
        const name = socket?.getPeerCertificate().subject.CN;
        socket?.destroy();
        return name === "second" ? true : null;
      });
    expect(await connectTls(ports.etcd, first)).toBeNull();
    open.write("GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n");
    expect(`${await once(open, "data")}`).toStartWith("HTTP/1.1 200");
    open.destroy();
  },
);

test("--etcd-insecure serves plain HTTP to the network with a warning, and JSON calls support streaming and deadlines", async () => {
  const child = start(...nodeWords, `--etcd=0.0.0.0:${ports.etcd}`, "--etcd-insecure");
  await untilOk(`http://${etcd}/health`);
  const put = (headers: Record<string, string>) =>
    ask(`http://${etcd}/v3/kv/put`, { method: "POST", body: '{"key":"YQ=="}', headers });
  expect((await put({ host: "etcd:2379" }))?.status).toBe(200);
  expect((await put({ host: "other.example", origin: "http://other.example" }))?.status).toBe(403);
  expect((await put({ "grpc-timeout": "1n" }))?.status).toBe(504);
  // etcd accepts only POST here, but our first release accepted any method.
  expect((await ask(`http://${etcd}/v3/maintenance/status`))?.status).toBe(200);
  const body = '{"create_request":{"key":"YQ=="}}\n'.repeat(2);
  const watch = await ask(`http://${etcd}/v3/watch`, { method: "POST", body });
  let lines = "";
  for await (const chunk of watch!.body!) {
    lines += Buffer.from(chunk);
    if (lines.match(/"created":true/g)?.length === 2) child.kill();
  }
  expect(lines).toEndWith('"message":"etcdserver: server stopped"}}\n');
  expect(await child.stderr.text()).toContain("warning: with --etcd-insecure, every client");
});
