/** Tests the web UI and the metrics of an embedded node that does not listen on a port. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../../../src/embedded.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { buildExecutable, eventually, executable } from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();

test("`cluster gateway --data` prints a link with a key and serves the queue metrics", async () => {
  await buildExecutable();
  const data = mkdtempSync(join(tmpdir(), "rusty-boat-console-"));
  const boat = await open({ data, timeoutMs: 60_000, log: () => {} });
  const command = [
    executable,
    "cluster",
    "gateway",
    "--data",
    data,
    "--http",
    `127.0.0.1:${basePort}`,
  ];
  const gateway = Bun.spawn(command, { stdout: "ignore", stderr: "pipe" });
  try {
    await boat.queue("mail").add(1);
    let printed = "";
    for await (const part of gateway.stderr.values({ preventCancel: true })) {
      printed += Buffer.from(part);
      if (/#key=\S+\n/.test(printed)) break;
    }
    const [, address, key] = /the console: (\S+)#key=(\S+)/.exec(printed) ?? [printed];
    const headers = { authorization: `Bearer ${key}` };
    const session = await fetch(`${address}session`, { headers });
    expect((await fetch(`${address}metrics`)).status).toBe(401);
    expect((await fetch(`${address}client`)).status).toBe(403);
    expect((await session.json()).role).toBe("operator");
    await eventually("the queue in the metrics", async () => {
      const metrics = await (await fetch(`${address}metrics`, { headers })).text();
      return metrics.includes('rusty_boat_queue_jobs{queue="mail",state="waiting"} 1\n') || null;
    });
  } finally {
    gateway.kill();
    await Promise.all([gateway.exited, boat.dispose()]);
    rmSync(data, { recursive: true });
  }
});
