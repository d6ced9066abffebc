/** Runs the example application of docs/deploy on Node.js, with the built library. */
import { beforeAll, describe, expect, onTestFinished, test } from "bun:test";
import { once } from "node:events";
import { mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { eventually, temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const program = readFileSync(join(root, "docs/deploy/app/server.mjs"), "utf8");
const nodeAddress = (id: number) => `127.0.0.1:${basePort + id}`;
const httpPort = (id: number) => basePort + 4 + id;

const visit = (id: number, path = "/") =>
  fetch(`http://127.0.0.1:${httpPort(id)}${path}`).then(
    async (response) => ({ status: response.status, text: await response.text() }),
    () => null,
  );
const untilReady = (id: number) =>
  eventually(
    `instance ${id} is ready`,
    async () => (await visit(id, "/readyz"))?.status === 200 || null,
  );

/** Returns a folder, and a function that starts an instance in it on loopback addresses. */
function createProject() {
  const folder = temporaryFolder();
  const instances: Bun.Subprocess[] = [];
  onTestFinished(async () => {
    for (const instance of instances) instance.kill("SIGKILL");
    await Promise.all(instances.map(({ exited }) => exited));
    rmSync(folder, { recursive: true });
  });
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(join(root, "dist/library"), join(folder, "node_modules/rusty-boat"), "junction");
  function start(id: number, variables = {}) {
    const code = program
      .replace("[::]:7101", nodeAddress(id))
      .replace("listen(3000)", `listen(${httpPort(id)}, "127.0.0.1")`);
    writeFileSync(join(folder, `${id}.mjs`), code);
    const env = { PATH: process.env["PATH"], DATA: `data-${id}`, ...variables };
    instances.push(Bun.spawn(["node", `${id}.mjs`], { cwd: folder, env, stderr: "ignore" }));
    return instances.at(-1);
  }
  return { folder, start };
}

describe.skipIf(lacksProgram("node"))("the example application", () => {
  beforeAll(buildLibrary);

  async function openRequest() {
    const socket = connect(httpPort(1), "127.0.0.1").on("error", () => {});
    onTestFinished(() => void socket.destroy());
    await new Promise((resolve) => socket.write("GET / HTTP/1.1\r\nhost: localhost\r\n", resolve));
    return socket;
  }

  test("after SIGTERM, answers an open request, closes its connection, and cuts off a stalled one", async () => {
    const instance = createProject().start(1);
    await untilReady(1);
    const [open] = [await openRequest(), await openRequest()];
    expect(await visit(1)).toEqual({ status: 200, text: "visit 1\n" });
    instance.kill("SIGTERM");
    await eventually("the port is closed", async () => (await visit(1, "/livez")) === null || null);
    open.write("\r\n");
    expect(`${await once(open, "data")}`).toMatch(/^HTTP\/1.1 200 .*connection: close/is);
    expect(await eventually("the exit", () => instance.exitCode)).toBe(0);
  });

  test("the first member answers its probes while it waits for the others, and can be stopped", async () => {
    const { folder, start } = createProject();
    ensureSecretFile(join(folder, "secret"));
    const PEERS = [1, 2].map((id) => `${id}=${nodeAddress(id)}`).join();
    const startMember = (id: number) =>
      start(id, { PEERS, ID: `${id}`, ADVERTISE: nodeAddress(id), SECRET_FILE: "secret" });
    const untilAlive = () =>
      eventually("it is alive", async () => (await visit(1, "/livez"))?.status === 200 || null);
    const stopped = startMember(1);
    await untilAlive();
    stopped.kill("SIGTERM");
    expect([await stopped.exited, await stopped.stdout.text()]).toEqual([0, ""]);

    const first = startMember(1);
    await untilAlive();
    startMember(2);
    const { value } = await first.stdout.getReader().read();
    expect(`${Buffer.from(value)}`).toBe("the cluster is serving\n");
  });

  test("repairs a member's damaged journal", async () => {
    const { folder, start } = createProject();
    ensureSecretFile(join(folder, "secret"));
    const ids = [1, 2, 3];
    const PEERS = ids.map((id) => `${id}=${nodeAddress(id)}`).join();
    const startMember = (id: number) =>
      start(id, { PEERS, ID: `${id}`, ADVERTISE: nodeAddress(id), SECRET_FILE: "secret" });
    const [first] = ids.map(startMember);
    for (const id of ids) await untilReady(id);
    for (let count = 0; count < 20; count++) await visit(1);
    first.kill("SIGTERM");
    expect(await first.exited).toBe(0);
    const data = join(folder, "data-1");
    const journal = join(
      data,
      readdirSync(data).find((name) => name.endsWith(".log")),
    );
    const bytes = readFileSync(journal);
    bytes[bytes.indexOf("app/visits")] ^= 4;
    writeFileSync(journal, bytes);
    startMember(1);
    await untilReady(1);
    expect(await visit(1)).toEqual({ status: 200, text: "visit 21\n" });
  });
});
