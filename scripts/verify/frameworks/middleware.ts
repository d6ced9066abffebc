/** Checks Next.js middleware, which reaches a node from the Edge runtime. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Program, until } from "../../shared/processes.ts";
import { executable, output } from "../../shared/programs.ts";
import type { Project, Row } from "./project.ts";
import { nextPackages } from "./web.ts";

const ports = { next: 35_921, node: 35_922, http: 35_923 } as const;

/** One path connects for each request, and the others share a client. */
const middleware = `import { connect } from "rusty-boat";
  export const config = { matcher: ["/login", "/visit", "/recipes"] };
  async function login() {
    const boat = await connect({ nodes: process.env.BOAT_URL, secret: process.env.BOAT_KEY });
    try {
      const { allowed } = await boat.rateLimit("login", { limit: 5, windowMs: 60_000 });
      if (!allowed) return new Response("try again later", { status: 429 });
    } finally {
      boat.close();
    }
  }
  let connecting;
  export async function middleware(request) {
    if (request.nextUrl.pathname === "/login") return login();
    connecting ??= connect({ nodes: process.env.BOAT_URL, secret: process.env.BOAT_KEY });
    const boat = await connecting;
    if (request.nextUrl.pathname === "/recipes") {
      await boat.lock("lock", () => boat.transact((tx) => tx.put("flags/a", "on")));
      await boat.queue("mail").add({ to: ["ann"] });
      const flags = await boat.mirror({ prefix: "flags/" });
      flags.close();
      return new Response(flags.get("flags/a").text() + " " + (await boat.status()).quorum);
    }
    const timeoutMs = Number(request.nextUrl.searchParams.get("timeoutMs") ?? 20000);
    const result = await boat.increment("visits", 1, { timeoutMs }).catch((error) => error.name);
    return new Response(EdgeRuntime + " " + result);
  }`;

async function request(path: string): Promise<string> {
  const signal = AbortSignal.timeout(60_000);
  const response = await fetch(`http://127.0.0.1:${ports.next}${path}`, { signal });
  return `${response.status} ${await response.text()}`;
}

async function startNode(folder: string, secretFile: string): Promise<Program> {
  const node = new Program(folder, [
    ...[executable, "node", "--id", "1", "--data", "node", "--secret-file", secretFile],
    ...["--listen", `127.0.0.1:${ports.node}`, "--http", `127.0.0.1:${ports.http}`],
  ]);
  const isReady = (): Promise<boolean> =>
    fetch(`http://127.0.0.1:${ports.http}/readyz`).then(
      ({ ok }) => ok,
      () => false,
    );
  await until(isReady, "the node");
  return node;
}

async function checkMiddleware(project: Project, command: "dev" | "start"): Promise<void> {
  const { folder, write, run } = project;
  project.remove("app", "lib", "instrumentation.js", "proxy.js");
  write({
    "next.config.js":
      "export default { agentRules: false, experimental: { agentUpgrade: false } };",
    "middleware.js": middleware,
    "app/login/route.js": 'export const GET = () => new Response("welcome");',
  });
  const secretFile = join(folder, "secret");
  writeFileSync(secretFile, `peer:${randomBytes(32).toString("hex")}\n`, { mode: 0o600 });
  const node = await startNode(folder, secretFile);
  const key = await output([executable, "cluster", "client-secret", "--secret-file", secretFile]);
  const variables = { BOAT_URL: `ws://127.0.0.1:${ports.http}`, BOAT_KEY: key.trim() };
  const built = command === "start" ? await run("node_modules/.bin/next build").output() : "";
  const server = run(`node_modules/.bin/next ${command} -H 127.0.0.1 -p ${ports.next}`, variables);
  await server.printed(/Ready/);

  for (let login = 0; login < 5; login++) assert.equal(await request("/login"), "200 welcome");
  assert.equal(await request("/login"), "429 try again later");
  for (const visit of [1, 2]) assert.equal(await request("/visit"), `200 edge-runtime ${visit}`);
  assert.equal(await request("/recipes"), "200 on yes");
  await node.exit("SIGTERM");
  assert.match(await request("/visit?timeoutMs=500"), /^200 edge-runtime \w+Error$/);
  await startNode(folder, secretFile);
  assert.equal(await request("/visit"), "200 edge-runtime 3");
  assert.doesNotMatch(built + server.text, /Error|not supported/);
}

export const middlewareRows: readonly Row[] = (["dev", "start"] as const).map((command) => ({
  name: `next ${command}, with middleware in the Edge runtime`,
  runtime: "node",
  packages: nextPackages,
  check: (project) => checkMiddleware(project, command),
}));
