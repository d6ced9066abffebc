/**
 * An embedded store that 0.4.0 filled to 90 % of its quota, including completed jobs that
 * still have their data. tests/support/fixtures/nearly-full holds its files, compressed.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildRelease } from "../../../scripts/shared/releases.ts";
import type { Boat } from "../../../src/index.ts";
import { type ApplicationData, readApplicationData, yearMs } from "./application-data.ts";
import { compressFolder, unpackFolder } from "./compressed-folder.ts";
import { eventually, temporaryFolder } from "./real-cluster.ts";
import { fixturesFolder, isDataOfFixture } from "./released-data.ts";

const folder = join(fixturesFolder, "nearly-full");
const descriptionName = "description.json";

/** The least memory that an embedded node accepts, which gives it the smallest quota. */
export const memoryBytes = 128 << 20;

export async function readMetric(boat: Boat, name: string): Promise<number> {
  const pattern = new RegExp(`^rusty_boat_${name}\\S* (\\d+)`, "m");
  return Number(
    await eventually(name, async () => pattern.exec(await boat.metrics())?.[1] ?? null),
  );
}

async function writeData(boat: Boat): Promise<void> {
  for (const name of ["invoices", "shop/orders"]) {
    const queue = boat.queue(name);
    const jobs = Array.from({ length: 100 }, (_, at) => ({
      id: `${at}`,
      data: { to: `customer ${at}`, text: "x".repeat(4000) },
      keepIdMs: 24 * yearMs,
      ...(at % 2 === 0 ? {} : { group: `customer-${at % 5}` }),
    }));
    await queue.addMany(jobs);
    const worker = await queue.work(({ id }) => `sent ${id}`, { concurrency: 20 });
    for (const { id } of jobs) await queue.result(id);
    await worker.stop();
    await queue.add("reminder", { id: "delayed", delayMs: 25 * yearMs, group: "customer-1" });
  }
  const wantedBytes = 0.9 * (await readMetric(boat, "quota_bytes"));
  const documentBytes = 500_000;
  const missingBytes = wantedBytes - (await readMetric(boat, "store_bytes"));
  for (let at = 0; at < missingBytes / documentBytes; at++)
    await boat.put(`document/${at}`, `${at} `.padEnd(documentBytes, "x"));
}

export async function recordNearlyFull(): Promise<void> {
  if (existsSync(folder)) return;
  const { library } = await buildRelease("33629a68");
  const { open } = await import(join(library!, "embedded.js"));
  const data = temporaryFolder();
  const boat: Boat = await open({ data, memoryBytes });
  await writeData(boat);
  writeFileSync(join(data, descriptionName), JSON.stringify(await readApplicationData(boat)));
  await boat.dispose();
  compressFolder({ from: data, to: folder }, isDataOfFixture);
  rmSync(data, { recursive: true });
}

/** Unpacks the fixture into the folder `data`, and returns what 0.4.0 read from it. */
export function unpackNearlyFull(data: string): ApplicationData {
  unpackFolder({ from: folder, to: data });
  const path = join(data, descriptionName);
  const description = JSON.parse(readFileSync(path, "utf8"));
  rmSync(path);
  return description;
}
