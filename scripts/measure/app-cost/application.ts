/** The application of `measure app-cost`. It runs on Node.js or Bun, and has one client. */
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { type MakeCall, openCalls } from "./calls.ts";
import { type Load, loadSizes } from "./plan.ts";

const tickUs = 10_000;

/** Returns the CPU time that all threads of the server have used, or 0 if it does not count. */
function serverUs(pid: number | undefined): number {
  if (pid === undefined) return 0;
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]!.split(" ");
  return tickUs * (Number(fields[11]) + Number(fields[12]));
}

async function measureCpuUs(call: MakeCall, { callers, serverPid }: Load): Promise<number> {
  const serverUsBefore = serverUs(serverPid);
  const before = process.cpuUsage();
  const endsAt = performance.now() + loadSizes.turnMs;
  let count = 0;
  const keepCalling = async (): Promise<void> => {
    while (performance.now() < endsAt) {
      await call(count++);
      // Like a web request, each call starts in its own turn of the event loop.
      await new Promise((resolve) => setImmediate(resolve));
    }
  };
  await Promise.all(
    callers === "burst"
      ? Array.from({ length: loadSizes.burstCalls }, () => call(count++))
      : Array.from({ length: callers }, keepCalling),
  );
  const { user, system } = process.cpuUsage(before);
  return (user + system + serverUs(serverPid) - serverUsBefore) / count;
}

const calls = await openCalls(JSON.parse(process.argv[2]!), "x".repeat(Number(process.argv[3])));
for await (const line of createInterface({ input: process.stdin })) {
  const load: Load = JSON.parse(line);
  process.stdout.write(`${await measureCpuUs(calls[load.call], load)}\n`);
}
process.exit(0);
