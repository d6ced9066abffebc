/** Keeps replacing the values of an embedded node at a given rate, and prints its peak memory. */
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const { library, options, storeMiB, totalMiB, rate } = JSON.parse(process.argv[2]!);
const { open } = await import(library);
let copies = 0;
const log = ({ message }: { readonly message: string }): void => {
  if (message.includes(".full")) copies += 1;
};
const boat = await open({ ...options, memoryBytes: 256 << 20, timeoutMs: 60_000, log });

const valuesPerMiB = 64;
const value = randomBytes((1 << 20) / valuesPerMiB);
const startedAt = performance.now();
const elapsedSeconds = (): number => (performance.now() - startedAt) / 1000;
let writtenMiB = 0;
while (writtenMiB < totalMiB) {
  const prefix = writtenMiB++ % storeMiB;
  await Promise.all(
    Array.from({ length: valuesPerMiB }, (_, at) => boat.put(`${prefix}/${at}`, value)),
  );
  await sleep(Math.max(0, 1000 * (writtenMiB / rate - elapsedSeconds())));
}
const peakKiB = Number(/VmHWM:\s*(\d+)/.exec(readFileSync("/proc/self/status", "utf8"))![1]);
const result = { peakMiB: peakKiB >> 10, rate: Math.round(writtenMiB / elapsedSeconds()), copies };
process.stdout.write(JSON.stringify(result), () => process.exit(0));
