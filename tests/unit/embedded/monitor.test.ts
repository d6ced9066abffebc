/** Tests an embedded node's `metrics` and `health`, using real threads. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { embeddedExamples } from "../../../scripts/shared/application.ts";
import { open } from "../../../src/embedded.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { eventually } from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();
const folder = mkdtempSync(join(tmpdir(), "rusty-boat-monitor-"));
afterAll(() => rmSync(folder, { recursive: true }));
const common = { timeoutMs: 60_000, log: () => {} };

test("both the folder's owner and a client report node, queue and backup metrics", async () => {
  const options = { ...common, data: join(folder, "shared"), shared: true };
  await using holder = await open({ ...options, backup: join(folder, "backup") });
  await using guest = await open({ ...options, backup: join(folder, "backup") });
  await guest.queue("mail").add(1);
  const keys = await guest.count();
  for (const boat of [holder, guest, guest.namespace("shop/")]) {
    const lines = await eventually("the queues are read", async () => {
      const text = await boat.metrics();
      return text.includes("rusty_boat_queue_metrics_complete 1") ? text.split("\n") : null;
    });
    expect(lines).toContain('rusty_boat_is_leader{node="1"} 1');
    expect(lines).toContain(`rusty_boat_keys{node="1"} ${keys}`);
    expect(lines).toContain('rusty_boat_queue_jobs{queue="mail",state="waiting"} 1');
    expect(lines.filter((line) => line.startsWith("rusty_boat_backup_"))).toEqual([
      expect.stringMatching(/^rusty_boat_backup_lag_seconds (\+Inf|[\d.]+)$/),
      expect.stringMatching(/^rusty_boat_backup_revision \d+$/),
      "rusty_boat_backup_encrypted 0",
      "rusty_boat_backup_recipients 0",
    ]);
    const health = await boat.health();
    expect(health).toEqual({ isOk: true, text: expect.stringContaining("[+]leader ok\n") });
  }
  await holder.dispose();
  await guest.put("after", "the take-over");
  expect(await guest.metrics()).toContain(`rusty_boat_keys{node="1"} ${keys + 1}\n`);
});

test("a member without a quorum is alive but not ready, and reports only its own metrics", async () => {
  const peers = `1=127.0.0.1:${basePort},2=127.0.0.1:${basePort + 1},3=127.0.0.1:${basePort + 2}`;
  const data = join(folder, "member");
  await using boat = await open({ ...common, data, id: 2, peers, insecure: true });
  expect(await boat.health({ check: "alive" })).toEqual({
    isOk: true,
    text: "[+]event-loop ok\n[+]disk ok\nlivez check passed\n",
  });
  expect(await boat.health()).toEqual({
    isOk: false,
    text: expect.stringContaining("[-]leader failed: no leader is known\n"),
  });
  expect((await boat.metrics()).match(/^rusty_boat_has_leader.*/gm)).toEqual([
    'rusty_boat_has_leader{node="2"} 0',
  ]);
});

test("a failed node is not alive, and an unknown health check is rejected", async () => {
  const data = join(folder, "lost");
  await using boat = await open({ ...common, data });
  await expect(boat.health({ check: "live" as "alive" })).rejects.toThrow(
    '"ready", "alive" or "serving"',
  );
  await boat.put("key", "value");
  rmSync(data, { recursive: true });
  await expect(boat.put("key", "value")).rejects.toMatchObject({ code: "node-failed" });
  expect(await boat.health({ check: "alive" })).toEqual({
    isOk: false,
    text: expect.stringContaining("the embedded node has failed"),
  });
});

test("the guide's example HTTP server responds with 503 once the client is closed [slow]", async () => {
  const boat = await open({ ...common, data: join(folder, "guide") });
  const port = basePort + 20;
  const example = embeddedExamples().find((code) => code.startsWith("createServer"));
  const start = new Function("createServer", "boat", `return ${example.replace("9100", port)}`);
  await using _server = start(createServer, boat);
  const scrape = () =>
    Promise.all(
      ["metrics", "readyz", "livez"].map(async (path) => {
        const response = await fetch(`http://127.0.0.1:${port}/${path}`, { keepalive: false });
        return `${response.status} ${await response.text()}`;
      }),
    );
  const responses = (...patterns) => patterns.map((pattern) => expect.stringMatching(pattern));
  await boat.put("key", "value");
  expect(await scrape()).toEqual(responses(/^200 # HELP/, /^200 .*readyz/s, /^200 .*livez/s));
  await boat.dispose();
  expect(await scrape()).toEqual(responses(/^503 .*closed/, /^503 /, /^503 /));
});
