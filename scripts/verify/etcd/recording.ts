/**
 * What etcd has responded to the first random requests of a seed, as a hash of each response. So tests can compare rusty-boat with etcd
 * where Go is not installed.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export const recordedSeed = 1;
const recordedRequests = 1000;
const path = join(import.meta.dir, "responses.txt");

export const hashResponse = (response: string): string =>
  new Bun.CryptoHasher("sha256").update(response).digest("hex").slice(0, 8);

/** The hashes for the requests from 1 on. */
export const readRecording = (): readonly string[] =>
  readFileSync(path, "utf8").trimEnd().split("\n");

/** `respond` returns the response to a request of the seed. */
export async function record(respond: (request: number) => Promise<string>): Promise<void> {
  const hashes: string[] = [];
  while (hashes.length < recordedRequests)
    hashes.push(hashResponse(await respond(hashes.length + 1)));
  writeFileSync(path, `${hashes.join("\n")}\n`);
}
