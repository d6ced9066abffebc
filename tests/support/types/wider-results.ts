/**
 * Handlers whose return type is wider than their queue's result type. They work at runtime, so they
 * must compile.
 */
import type { Boat, Job, Queue } from "../../../src/index.ts";

declare const boat: Boat;
declare const cache: Map<number, { rows: number }>;
declare const some: <Value>() => Promise<Value>;
type Id = string & { readonly brand: "id" };
type Tree = { kind: "leaf" | "node"; children: Tree[] };
type WideTree = { kind: string; children: WideTree[] };
enum State {
  Sent = "sent",
}

await boat.queue<number, { status: "sent" | "bounced" }>("q").work(async ({ data }) => {
  const result = { status: data > 0 ? "sent" : "bounced" };
  return result;
});
await boat.queue<number, "sent" | "bounced">("q").work(({ data }) => `${data}`.trim());
await boat
  .queue<number, { ok: true } | { ok: false; why: string }>("q")
  .work(some<{ ok: boolean }>);
await boat.queue<number, [number, string]>("q").work(some<(number | string)[]>);
await boat.queue<number, { id: Id; state: State }>("q").work(some<{ id: string; state: string }>);
await boat.queue<number, { state: State }>("q").work(() => ({ state: "sent" }));
await boat.queue<number, Record<string, "a" | "b">>("q").work(some<{ first: string }>);
await boat.queue<number, { at: string; kind: "a" }[]>("q").work(some<{ at: Date; kind: string }[]>);
await boat.queue<number, Tree>("q").work(some<WideTree>);

const exports = boat.queue<number, { rows: number; note?: string }>("exports");
await exports.work(({ data }) => cache.get(data));
await exports.work(async ({ attempt }) => {
  if (attempt > 1) return;
  return { rows: 1 };
});
await exports.work(some<object>);
await exports.work(some<Record<string, unknown>>);
await exports.work(some<{ rows: unknown }>);
await exports.work(some<{ rows?: number | null }>);

export async function serveAny<Data, Result, Other>(
  queue: Queue<Data, Result>,
  run: (job: Job<Data>) => Promise<Result | undefined>,
): Promise<void> {
  await queue.work(run);
  await queue.work(async (job) => void (await run(job)));
  await queue.work(() => ({ ok: true }));
  await exports.work(some<Other>);
  await exports.work(async () => ({ rows: await some<Other>() }));
}

// Test doubles must still compile for methods that have gained a type parameter.
export const worker: Pick<typeof exports, "work"> = {
  work: (_handler: (job: Job<number>, context: never) => unknown) => some(),
};
(await boat.dispose({ timeoutMs: 1 })).cutJobs[0]?.id satisfies string | undefined;
export const { cutJobs } = await boat.dispose({});
cutJobs.length satisfies number;
