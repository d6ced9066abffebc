/** A worker process for `verify queue-limits`. Its only argument is `WorkerSettings` as JSON. */
import { connect } from "../../src/index.ts";

export type WorkerSettings = {
  readonly connection: { readonly nodes: string; readonly secretFile: string };
  readonly queue: string;
  /** The key that each job increments when it completes. */
  readonly counter: string;
  readonly concurrency: number;
  readonly ttlMs: number;
};

const { connection, queue, counter, ...options }: WorkerSettings = JSON.parse(process.argv[2]!);
const boat = await connect({ ...connection, timeoutMs: 30_000 });
let runs = 0;
process.once("SIGTERM", async () => {
  await boat.dispose({ timeoutMs: 20_000 });
  process.stdout.write(`${runs} runs\n`, () => process.exit(0));
});
await boat
  .queue(queue)
  .work(async (_, { tx }) => {
    runs += 1;
    await Bun.sleep(Math.random() * 4);
    tx.increment(counter);
  }, options)
  .catch((error) => {
    // A `closed` error means that SIGTERM arrived while the worker was starting.
    if (error.code !== "closed") throw error;
  });
