/** The bulk work of `measure neighbors`. Later tasks use the data of earlier ones. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Boat } from "../../../src/index.ts";

type BusyTask = {
  /** Returns the number of calls that run at once. */
  readonly calls: (items: number) => number;
  readonly call: (boat: Boat, at: number) => Promise<unknown>;
};

const batchItems = 1000;
const payload = "x".repeat(100);
const batches = (items: number): number => Math.ceil(items / batchItems);
const namesIn = (batch: number): readonly string[] =>
  Array.from({ length: batchItems }, (_, at) => `${batch}/${at}`);

export const busyTasks: Readonly<Record<string, BusyTask>> = {
  "transactions of 1,000 puts": {
    calls: batches,
    call: (boat, at) =>
      boat.transact((tx) => {
        for (const name of namesIn(at)) tx.put(`bulk/${name}`, payload);
      }),
  },
  "lists of 1,000 keys": {
    calls: batches,
    call: (boat, at) => boat.list({ prefix: `bulk/${at}/` }),
  },
  "deletes of 1,000 keys": {
    calls: batches,
    call: (boat, at) => boat.delete({ prefix: `bulk/${at}/` }),
  },
  "`addMany` of 1,000 groups": {
    calls: batches,
    call: (boat, at) =>
      boat.queue("bulk").addMany(namesIn(at).map((group) => ({ data: payload, group }))),
  },
  "200 calls of `groups`": {
    calls: () => 200,
    call: (boat) => boat.queue("bulk").groups({ limit: 100 }),
  },
  "20 workers for 5 s": {
    calls: () => 20,
    async call(boat) {
      const worker = await boat.queue("bulk").work(() => {}, { concurrency: 100 });
      await sleep(5000);
      await worker.stop();
    },
  },
};
