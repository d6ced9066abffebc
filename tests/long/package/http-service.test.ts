/** Runs the service from docs/patterns/http-service.md on Node.js, with the built library. */
import { afterEach, beforeAll, describe, expect, test } from "bun:test";
import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const cleanups = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

const guide = readFileSync(join(root, "docs/patterns/http-service.md"), "utf8");
const program = /```js\n([\s\S]*?)```/.exec(guide)[1];

/** For each framework, an `app` that passes the Node.js request to the guide's `route`. */
const apps = {
  Express: `const app = (await import("express")).default();
    app.use(async (request, response) => {
      const [status, text] = await route(request);
      response.status(status).send(text);
    });`,
  "Hono on Node.js": `const { serve } = await import("@hono/node-server");
    const app = new (await import("hono")).Hono().all("*", async (context) => {
      const [status, text] = await route(context.env.incoming);
      return context.text(text, status);
    });`,
  Fastify: `const app = (await import("fastify")).default();
    app.addContentTypeParser("*", (request, payload, done) => done(null));
    app.all("*", async (request, reply) => {
      const [status, text] = await route(request.raw);
      return reply.code(status).send(text);
    });
    await app.listen({ port: Number(PORT), host: "127.0.0.1" });`,
};

/** Returns the service with the changes that the guide's table lists for a framework. */
function serviceWith(framework) {
  const [, server, close] = new RegExp(
    `^\\| ${framework} \\| \`(.*)\` \\| \`(.*)\` \\|$`,
    "m",
  ).exec(guide);
  const [routing] = /^const server = [\s\S]*"listening"\);$/m.exec(program);
  const [closing] = /^await .*server\.close\(.*$/m.exec(program);
  const listening = `if (!server.listening) await once(server, "listening");`;
  return program
    .replace(routing, `${apps[framework]}\nconst server = ${server};\n${listening}`)
    .replace(closing, `${close};`);
}

function createProject(code = program) {
  const folder = temporaryFolder();
  cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(join(folder, "service.mjs"), code);
  mkdirSync(join(folder, "node_modules"));
  const link = (name, path) =>
    symlinkSync(join(root, path), join(folder, "node_modules", name), "junction");
  link("rusty-boat", "dist/library");
  for (const name of ["express", "fastify", "hono", "@hono"]) link(name, `node_modules/${name}`);
  return folder;
}

/**
 * Starts a webhook receiver that records each delivery and responds with the status or response that `respond`
 * returns.
 */
function startReceiver(respond) {
  const deliveries = [];
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request) {
      const [tenant, id] = request.headers.get("idempotency-key").split("/");
      expect(new URL(request.url).pathname).toBe(`/hook/${tenant}`);
      deliveries.push(`${id}: ${await request.text()}`);
      const status = await respond(id);
      return status instanceof Response ? status : new Response(null, { status });
    },
  });
  cleanups.push(() => server.stop(true));
  return { url: `${server.url}hook`, deliveries };
}

async function startService(folder, receiver) {
  const env = { ...process.env, PORT: "0", WEBHOOK_URL: receiver.url };
  const child = Bun.spawn(["node", "service.mjs"], { cwd: folder, env, stderr: "ignore" });
  cleanups.push(() => {
    child.kill("SIGKILL");
    return child.exited;
  });
  const reader = child.stdout.getReader();
  let output = "";
  const waitFor = async (pattern) => {
    while (!pattern.test(output)) {
      const { value, done } = await reader.read();
      if (done) throw new Error(`the service exited without printing ${pattern}: ${output}`);
      output += Buffer.from(value).toString();
    }
    return pattern.exec(output);
  };
  const port = Number((await waitFor(/listening on port (\d+)\n/))[1]);
  const request = async (path, body) => {
    const method = body === undefined ? "GET" : "PUT";
    const response = await fetch(`http://127.0.0.1:${port}${path}`, {
      method,
      body,
      headers: { "content-type": "text/x-event" },
    });
    return `${response.status} ${await response.text()}`;
  };
  const finalStateOf = async (id, tenant = "acme") => {
    for (;;) {
      const state = await request(`/tenants/${tenant}/events/${id}`);
      if (!/waiting|delayed|running/.test(state)) return state;
    }
  };
  return { child, port, request, waitFor, finalStateOf };
}

describe.skipIf(lacksProgram("node"))("the HTTP service from the guide", () => {
  beforeAll(buildLibrary);

  test("delivers each event once, retries errors, and rejects bad requests", async () => {
    const statuses = { paid: [204], flaky: [500, 204], invalid: [400] };
    const receiver = startReceiver((id) => statuses[id].shift());
    const { request, finalStateOf } = await startService(createProject(), receiver);

    for (const id of Object.keys(statuses)) {
      expect(await request(`/tenants/acme/events/${id}`, "text")).toBe("202 accepted");
    }
    expect(await finalStateOf("paid")).toBe("200 completed");
    expect(await request("/tenants/acme/events/paid", "text")).toBe("200 already accepted");
    expect(await finalStateOf("flaky")).toBe("200 completed");
    expect(await finalStateOf("invalid")).toBe("200 failed");
    expect(receiver.deliveries.toSorted()).toEqual([
      "flaky: text",
      "flaky: text",
      "invalid: text",
      "paid: text",
    ]);

    expect(await request("/tenants/acme/events/large", "x".repeat(64 * 1024 + 1))).toStartWith(
      "413 ",
    );
    expect(await request("/tenants/acme/events/large")).toBe("404 not found");
    expect(await request("/readyz")).toStartWith("200 ");
    expect(await request("/metrics")).toContain("rusty_boat_is_leader");
  });

  test("pauses a tenant whose receiver responds with 429, without using up attempts", async () => {
    const tooMany = (retryAfter) =>
      new Response(null, { status: 429, headers: { "retry-after": retryAfter } });
    const responses = {
      brief: [tooMany(new Date(0).toUTCString()), 204],
      long: [tooMany("3000")],
      other: [204],
    };
    const receiver = startReceiver((id) => responses[id].shift());
    const folder = createProject(program.replace("attempts: 5", "attempts: 1"));
    const { request, finalStateOf } = await startService(folder, receiver);

    await request("/tenants/slow/events/long", "text");
    while ((await request("/tenants/slow/events/long")) !== "200 delayed");
    expect(await request("/tenants/slow/events/held", "text")).toBe("202 accepted");
    await request("/tenants/acme/events/brief", "text");
    await request("/tenants/zeta/events/other", "text");
    expect(await finalStateOf("other", "zeta")).toBe("200 completed");
    expect(await finalStateOf("brief")).toBe("200 completed");
    expect(await request("/tenants/slow/events/held")).toBe("200 waiting");
    expect(receiver.deliveries.toSorted()).toEqual([
      "brief: text",
      "brief: text",
      "long: text",
      "other: text",
    ]);
  });

  test("responds with 429 only to a tenant whose failed jobs have used up its space", async () => {
    const receiver = startReceiver((id) => (id.startsWith("bad") ? 400 : 204));
    const { port, request, finalStateOf } = await startService(createProject(), receiver);
    const body = "x".repeat(64 * 1024);
    let accepted = 0;
    while (
      accepted < 100 &&
      (await request(`/tenants/acme/events/bad-${accepted}`, body)) === "202 accepted"
    )
      accepted += 1;
    expect(accepted).toBeWithin(55, 65);
    expect(await finalStateOf(`bad-${accepted - 1}`)).toBe("200 failed");

    const rejected = await fetch(`http://127.0.0.1:${port}/tenants/acme/events/more`, {
      method: "PUT",
      body,
    });
    expect([rejected.status, rejected.headers.get("retry-after")]).toEqual([429, "60"]);
    expect(await request("/tenants/acme/events/bad-0", body)).toBe("200 already accepted");
    expect(await request("/tenants/zeta/events/more", body)).toBe("202 accepted");
    expect(await finalStateOf("more", "zeta")).toBe("200 completed");
  });

  test.skipIf(process.platform === "win32").each(["node:http", ...Object.keys(apps)])(
    "finishes its in-flight request and its running job after SIGTERM, with %s",
    async (framework) => {
      const started = Promise.withResolvers();
      const mayFinish = Promise.withResolvers();
      const receiver = startReceiver(() => {
        started.resolve();
        return mayFinish.promise;
      });
      const folder = createProject(framework in apps ? serviceWith(framework) : undefined);
      const service = await startService(folder, receiver);
      await service.request("/tenants/acme/events/running", "first");
      await started.promise;

      // "100 Continue" shows that the server has started the request and is waiting for its body.
      const socket = connect(service.port, "127.0.0.1");
      const headers =
        "Host: localhost\r\nContent-Type: text/x-event\r\nExpect: 100-continue\r\nContent-Length: 6";
      socket.write(`PUT /tenants/acme/events/open HTTP/1.1\r\n${headers}\r\n\r\n`);
      await once(socket, "data");

      service.child.kill("SIGTERM");
      await service.waitFor(/shutting down/);
      socket.write("second");
      expect(`${await once(socket, "data")}`).toStartWith("HTTP/1.1 202");
      socket.end();
      await once(socket, "close");

      mayFinish.resolve(204);
      await service.waitFor(/stopped; 0 jobs were interrupted/);
      expect(await service.child.exited).toBe(0);

      const restarted = await startService(folder, receiver);
      expect(await restarted.request("/tenants/acme/events/running")).toBe("200 completed");
      expect(await restarted.finalStateOf("open")).toBe("200 completed");
      expect(receiver.deliveries).toEqual(["running: first", "open: second"]);
    },
  );
});

test.skipIf(lacksProgram("node"))(
  "bulk work on a second embedded client does not hold up the first",
  async () => {
    await buildLibrary();
    const [, clients] = /## With bulk work[\s\S]*?```js\n([\s\S]*?)```/.exec(guide);
    const folder = createProject(`import { open } from "rusty-boat/embedded";
    const DATA = "./state";
    ${clients}
    const rows = Promise.all(Array.from({ length: 20_000 }, (_, at) => bulk.put("row/" + at, "")));
    const { revision } = await boat.put("visit", "");
    console.log(revision < (await rows).at(-1).revision);
    await bulk.dispose();
    await boat.dispose();`);
    expect(await Bun.$`node service.mjs`.cwd(folder).text()).toBe("true\n");
  },
);
