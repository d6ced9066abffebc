/**
 * Tests the parts of the etcd gateway that need a real cluster, namely certificates, flags and
 * leadership transfers. tests/unit/gateway covers the rest.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:http2";
import { join } from "node:path";
import * as m from "../../../src/gateway/etcd/messages.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  steadyLeaderFlag,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const etcd = `127.0.0.1:${basePort - 1}`;
let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({
    size: 3,
    basePort,
    flags: [`--etcd=${etcd}`, "--etcd-insecure", "--http=off", steadyLeaderFlag],
  });
  await eventually("the server responds", () => fetch(`http://${etcd}/version`).catch(() => null));
});
afterAll(() => cluster.destroy());

const base64 = (text: string): string => Buffer.from(text).toString("base64");
const post = (path: string, request: object, signal: AbortSignal | null = null) =>
  fetch(`http://${etcd}/v3/${path}`, { method: "POST", body: JSON.stringify(request), signal });

/** Creates a certificate authority, a server certificate and a client certificate. */
function createCertificates(folder: string): void {
  const run = (...words: string[]) =>
    expect(Bun.spawnSync(["openssl", ...words], { cwd: folder }).exitCode).toBe(0);
  const newKey = ["-newkey", "rsa:2048", "-nodes", "-keyout"];
  run("req", "-x509", ...newKey, "ca.key", "-out", "ca.pem", "-subj", "/CN=ca");
  writeFileSync(join(folder, "extensions"), "subjectAltName=IP:127.0.0.1");
  for (const name of ["server", "client"]) {
    run("req", ...newKey, `${name}.key`, "-out", `${name}.csr`, "-subj", `/CN=${name}`);
    const signed = ["-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial"];
    const files = ["-in", `${name}.csr`, "-out", `${name}.pem`, "-extfile", "extensions"];
    run("x509", "-req", ...signed, ...files);
  }
}

test.skipIf(lacksProgram("openssl"))(
  "with a certificate authority, clients need a certificate and are authenticated by its common name",
  async () => {
    const folder = temporaryFolder();
    createCertificates(folder);
    const read = (name: string) => readFileSync(join(folder, name), "utf8");
    const address = `127.0.0.1:${basePort - 3}`;
    const files = { cert: "server.pem", key: "server.key", ca: "ca.pem" };
    const flags = Object.entries(files).map(([name, file]) => `--etcd-${name}=${folder}/${file}`);
    const words = ["cluster", "etcd", `--etcd=${address}`, `--data=${cluster.folder}`, ...flags];
    const server = Bun.spawn([executable, ...words], { stdout: "ignore" });
    const ask = (own: object) =>
      fetch(`https://${address}/health`, { tls: { ca: read("ca.pem"), ...own } });
    const certificate = { cert: read("client.pem"), key: read("client.key") };
    await eventually("the server responds", () => ask(certificate).catch(() => null));
    expect(await (await ask(certificate)).json()).toMatchObject({ health: "true" });
    expect(await ask({}).catch(() => "refused")).toBe("refused");
    const tls = { ca: read("ca.pem"), ...certificate };
    const send = async (path: string, request: object) => {
      const init = { method: "POST", body: JSON.stringify(request), tls };
      return (await fetch(`https://${address}/v3/${path}`, init)).status;
    };
    for (const name of ["root", "client"]) {
      await send("auth/user/add", { name, options: { no_password: true } });
      await send("auth/user/grant", { user: name, role: "root" });
    }
    expect(await send("auth/enable", {})).toBe(200);
    expect(await (await post("kv/put", { key: base64("user") })).json()).toMatchObject({
      message: "etcdserver: user name is empty",
    });
    const session = connect(`https://${address}`, tls);
    const headers = { ":method": "POST", "content-type": "application/grpc" };
    const stream = session.request({ ...headers, ":path": "/etcdserverpb.Auth/UserList" });
    const listed = Buffer.concat(await stream.end(new Uint8Array(5)).toArray());
    session.close();
    expect(m.usersResponse.decode(listed.subarray(5)).users).toEqual(["client", "root"]);
    const keys = Bun.spawn([executable, "cluster", "key", "list", `--data=${cluster.folder}`]);
    expect(await keys.stdout.text()).toMatch(/^ETCD USER +ROLES +PASSWORD\nclient +root +no\n/);
    expect(await send("auth/disable", {})).toBe(200);
    server.kill();
    await server.exited;
  },
);

test("serving other machines requires a certificate", async () => {
  const words = [
    "node",
    "--id=1",
    "--insecure",
    `--etcd=0.0.0.0:${basePort - 2}`,
    `--data=${join(temporaryFolder(), "data")}`,
  ];
  const node = Bun.spawn([executable, ...words], { stderr: "pipe" });
  expect(await node.stderr.text()).toContain("--etcd-cert");
  expect(await node.exited).toBe(2);
});

test("MoveLeader transfers leadership", async () => {
  const old = await cluster.leader();
  const targetID = (old % 3) + 1;
  expect((await post("maintenance/transfer-leadership", { targetID })).status).toBe(200);
  expect(await cluster.leader(old)).toBe(targetID);
});
