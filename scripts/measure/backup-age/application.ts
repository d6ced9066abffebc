/** Writes twice a second to an embedded node, and sends its measurements to the parent process. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const { library, options, seconds } = JSON.parse(process.argv[2]!);
const { open } = await import(library);
const boat = await open(options);

async function write(duration: number): Promise<void> {
  for (const end = performance.now() + 1000 * duration; performance.now() < end; await sleep(500))
    await boat.put("recent", `${performance.now()}`);
}

while ((await boat.status()).backup?.lagMs === Number.POSITIVE_INFINITY) await sleep(500);
// CPU time depends on the machine's load, so all applications are measured at the same time.
process.send!({ stage: "started" });
await once(process, "message");
await write(20);
process.send!({ stage: "steady" });
const before = process.cpuUsage();
await write(seconds);
const { user, system } = process.cpuUsage(before);
process.send!({ stage: "stopping", cpuMs: (user + system) / 1000 });
await boat.put("last", "");
await boat.dispose();
const peakKiB = Number(/VmHWM:\s*(\d+)/.exec(readFileSync("/proc/self/status", "utf8"))![1]);
process.send!({ stage: "stopped", peakKiB }, () => process.exit(0));
