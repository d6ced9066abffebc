/** The application of `measure app-cost`. It runs on Node.js or Bun, and has one client. */
import { createInterface } from "node:readline";
import { connectBoat, connectValkey } from "../bursts/clients.ts";
import type { Target } from "../bursts/plan.ts";
import { type CallName, type Load, loadSizes } from "./plan.ts";

type MakeCall = (at: number) => Promise<unknown>;

const value = "x".repeat(100);
const rate = { limit: 1_000_000, windowMs: 1000 } as const;
const keyAt = (at: number): string => `key/${at % 1000}`;
const userAt = (at: number): string => `user/${at % 1000}`;

async function openCalls(target: Target): Promise<Record<CallName, MakeCall>> {
  if (target.kind === "valkey") {
    const { redis, queue } = connectValkey(target);
    await redis.set("session", value);
    return {
      get: () => redis.get("session"),
      put: (at) => redis.set(keyAt(at), value),
      rateLimit: (at) => redis.multi().incr(userAt(at)).pexpire(userAt(at), rate.windowMs).exec(),
      add: (at) => queue.add("job", { at, value }),
    };
  }
  const boat = await connectBoat(target);
  await boat.put("session", value, { timeoutMs: 60_000 });
  const queue = boat.queue("q");
  return {
    get: async () => (await boat.get("session"))?.text(),
    put: (at) => boat.put(keyAt(at), value),
    rateLimit: (at) => boat.rateLimit(userAt(at), rate),
    add: (at) => queue.add({ at, value }),
  };
}

async function measureCpuUs(call: MakeCall, callers: Load["callers"]): Promise<number> {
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
  return (user + system) / count;
}

const calls = await openCalls(JSON.parse(process.argv[2]!));
for await (const line of createInterface({ input: process.stdin })) {
  const { call, callers }: Load = JSON.parse(line);
  process.stdout.write(`${await measureCpuUs(calls[call], callers)}\n`);
}
process.exit(0);
