/** A worker process of `verify queue-limits`. Its argument is the JSON of `WorkerSettings`. */
import { connect } from "../../src/index.ts";

export type WorkerSettings = {
  readonly connection: { readonly nodes: string; readonly secretFile: string };
  readonly queue: string;
  /** Each job raises this key with its completion. */
  readonly counter: string;
  readonly concurrency: number;
  readonly ttlMs: number;
};

const { connection, queue, counter, ...options }: WorkerSettings = JSON.parse(process.argv[2]!);
const boat = await connect({ ...connection, timeoutMs: 30_000 });
await boat.queue(queue).work(async (_, { tx }) => {
  await Bun.sleep(Math.random() * 4);
  tx.increment(counter);
}, options);
