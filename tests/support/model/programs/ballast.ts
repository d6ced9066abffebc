/** Writes the data of other applications, which makes a simulated store as full as it can get. */
import type { Boat } from "../../../../src/index.ts";
import { freeIndexBytes } from "../../../../src/operations/sizes/index-charges.ts";
import type { Store } from "../../../../src/store/store.ts";
import { machineOf, type Testbed } from "./testbed.ts";

/** The prefix of all keys that `addGroups` and `useUpJobReserve` write. */
export const ballastPrefix = "queue/ballast";

export const leaderStore = ({ cluster }: Testbed): Store =>
  machineOf(cluster.leadersByTerm()[0]!).store;

/** Adds job groups until the queues' index exceeds its free part. Long names need fewer jobs. */
export function addGroups(testbed: Testbed, boat: Boat): void {
  for (let count = 0; leaderStore(testbed).queues.indexBytes < freeIndexBytes + 10_000;) {
    const job = () => ({ data: 0, id: `${++count}`, group: `${count}`.padEnd(250, "-") });
    testbed.await(boat.queue("ballast").addMany(Array.from({ length: 100 }, job)));
  }
}

/** Calls `write` with ever smaller sizes until the store refuses them all. Returns their sum. */
export function fill(
  testbed: Testbed,
  sizes: readonly number[],
  write: (name: string, value: string) => Promise<unknown>,
): number {
  const isFull = (error: { code?: string }) => error.code === "store-full" || Promise.reject(error);
  let bytes = 0;
  for (const size of sizes) {
    const next = () => write(`${Math.round(testbed.now)}-${bytes}`, "x".repeat(size));
    while (testbed.await(next().catch(isFull)) !== true) bytes += size;
  }
  return bytes;
}

/** Fills the jobs' part of a full store's reserve with keys that control other queues. */
export function useUpJobReserve(testbed: Testbed, boat: Boat): void {
  fill(testbed, [7000, 400, 1], (name, value) =>
    boat.put(`${ballastPrefix}${name}/:signal`, value),
  );
}
