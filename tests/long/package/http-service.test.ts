/** Runs the service from docs/guides/http-service.md on Node.js, with the built library. */
import { afterEach, beforeAll, describe, expect, test } from "bun:test";
import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { temporaryFolder } from "../../harness/real-cluster.ts";
import { lacksProgram } from "../../harness/skip.ts";

const cleanups = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

function createProject() {
  const folder = temporaryFolder();
  cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
  const guide = readFileSync(join(root, "docs/guides/http-service.md"), "utf8");
  writeFileSync(join(folder, "service.mjs"), /```js\n([\s\S]*?)```/.exec(guide)[1]);
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(join(root, "dist/library"), join(folder, "node_modules/rusty-boat"), "junction");
  return folder;
}

/**
 * Starts a webhook receiver that records each delivery and responds with the status that `respond`
 * returns.
 */
function startReceiver(respond) {
  const deliveries = [];
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request) {
      const id = request.headers.get("idempotency-key");
      deliveries.push(`${id}: ${await request.text()}`);
      return new Response(null, { status: await respond(id) });
    },
  });
  cleanups.push(() => server.stop(true));
  return { url: `${server.url}`, deliveries };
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
    const response = await fetch(`http://127.0.0.1:${port}${path}`, { method, body });
    return `${response.status} ${await response.text()}`;
  };
  const finalStateOf = async (id) => {
    for (;;) {
      const state = await request(`/events/${id}`);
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
      expect(await request(`/events/${id}`, "text")).toBe("202 accepted");
    }
    expect(await finalStateOf("paid")).toBe("200 completed");
    expect(await request("/events/paid", "text")).toBe("200 already accepted");
    expect(await finalStateOf("flaky")).toBe("200 completed");
    expect(await finalStateOf("invalid")).toBe("200 failed");
    expect(receiver.deliveries.toSorted()).toEqual([
      "flaky: text",
      "flaky: text",
      "invalid: text",
      "paid: text",
    ]);

    expect(await request("/events/large", "x".repeat(64 * 1024 + 1))).toStartWith("413 ");
    expect(await request("/events/large")).toBe("404 not found");
    expect(await request("/readyz")).toStartWith("200 ");
    expect(await request("/metrics")).toContain("rusty_boat_is_leader");
  });

  test.skipIf(process.platform === "win32")(
    "finishes its in-flight request and its running job after SIGTERM",
    async () => {
      const started = Promise.withResolvers();
      const mayFinish = Promise.withResolvers();
      const receiver = startReceiver(() => {
        started.resolve();
        return mayFinish.promise;
      });
      const folder = createProject();
      const service = await startService(folder, receiver);
      await service.request("/events/running", "first");
      await started.promise;

      // "100 Continue" shows that the server has started the request and is waiting for its body.
      const socket = connect(service.port, "127.0.0.1");
      const headers = "Host: localhost\r\nExpect: 100-continue\r\nContent-Length: 6";
      socket.write(`PUT /events/open HTTP/1.1\r\n${headers}\r\n\r\n`);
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
      expect(await restarted.request("/events/running")).toBe("200 completed");
      expect(await restarted.finalStateOf("open")).toBe("200 completed");
      expect(receiver.deliveries).toEqual(["running: first", "open: second"]);
    },
  );
});
