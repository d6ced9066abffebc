/**
 * Valid programs that must keep compiling. `npm run check` compiles this file.
 */
import {
  type Boat,
  BoatError,
  type Job,
  type JobContext,
  type JobHandler,
  type Queue,
  type QueueOf,
} from "../../../src/index.ts";

declare const boat: Boat;
declare const context: JobContext;
declare const untyped: () => Promise<unknown>;
type Mail = { to: string; at: Date };
type Json = string | number | boolean | null | Json[] | { [name: string]: Json };

const exports = boat.queue<{ year: number }, { rows: number }>("exports");
await exports.work(async (job) => ({ rows: job.data.year }));
await exports.work(() => ({ rows: 1, more: true }));
await exports.work(({ attempt }) => (attempt > 1 ? { rows: 1 } : Promise.resolve({ rows: 2 })));
await exports.work(async () => JSON.parse("{}"));
await exports.work(untyped);
await exports.work(async () => await untyped());
await exports.work(async () => {
  throw new Error("never returns");
});

// This handler is declared without a result type, and is also called directly with a fake job, as a
// unit test would do.
const handler: JobHandler<{ year: number }> = async (job) => ({ rows: job.data.year });
await exports.work(handler);
handler({ id: "a", data: { year: 2030 }, attempt: 1, isLastAttempt: false, snoozes: 0 }, context);
await exports.work(handler as Parameters<typeof exports.work>[0]);

await boat.queue<number, { state: "sent" | "bounced" }>("q").work(async () => ({ state: "sent" }));
await boat.queue<number, "sent" | "bounced">("q").work(({ data }) => (data ? "sent" : "bounced"));
await boat.queue<number, [number, string]>("q").work(async () => [1, "a"]);
await boat.queue<number, number[]>("q").work(() => [1, 2] as const);
await boat.queue<number, { at: string }>("q").work(async () => ({ at: new Date() }));
await boat.queue<number, { at: Date }>("q").work(async () => ({ at: new Date() }));
await boat.queue<number, void>("q").work(async () => boat.put("key", "ignored result"));
await boat.queue<number, undefined>("q").work(async () => {});
await boat.queue<number, string | undefined>("q").work(async (): Promise<void> => {});
await boat.queue<Json, Json>("q").work(({ data }): Json => [data]);
await boat.queue<Json, Json>("q").work(({ data }) => ({ data, at: new Date() }));
await boat.queue("q").work(() => {});

// This application knows that its Date arrives as a string, and converts it back.
const mails = boat.queue<Mail>("mails");
await mails.work((job: Job<Mail>) => {
  job.data.at = new Date(job.data.at);
});
await boat.transact((tx) => tx.add(mails, { to: "ann", at: new Date() }));

export async function serve<Data, Result>(
  queue: Queue<Data, Result>,
  run: (data: Data) => Promise<Result>,
  first: Data,
): Promise<Result> {
  await queue.work((job) => run(job.data));
  await queue.work(async (job) => await run(job.data));
  await queue.work(run as unknown as JobHandler<Data>);
  await boat.transact((tx) => tx.add(queue, first));
  await queue.repeat("s", first, { everyMs: 1000 });
  return queue.result((await queue.add(first)).id);
}
await serve(exports, async ({ year }) => ({ rows: year }), { year: 2030 });

export const queues: Queue[] = [exports, mails, ...["a", "b"].map(boat.queue, boat)];
export const producer: QueueOf<Mail> = mails;
export const fake: Pick<Queue<Mail>, "add"> = {
  add: async (mail: Mail) => ({ id: mail.to, added: true }),
};
type DataOf<Any> = Any extends Queue<infer Data, infer _> ? Data : never;
export const year: DataOf<typeof exports> = { year: 2030 };

export function hasCode(error: unknown, code: string): boolean {
  const counts: Record<string, number> = {};
  if (error instanceof BoatError) counts[error.code] = error.code.length;
  return error instanceof BoatError && (error.code === code || error.code === "of-a-later-release");
}
export const mock: Pick<BoatError, "code"> = { code: String(1) };
