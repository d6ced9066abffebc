/**
 * Stores hashes of etcd's responses to the first random requests of one seed, so that tests can
 * compare rusty-boat with etcd even if Go is not installed.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export const recordedSeed = 1;
const recordedRequests = 1000;
const path = join(import.meta.dir, "responses.txt");

export const hashResponse = (response: string): string =>
  new Bun.CryptoHasher("sha256").update(response).digest("hex").slice(0, 8);

/** Returns the recorded response hashes, starting with request 1. */
export const readRecording = (): readonly string[] =>
  readFileSync(path, "utf8").trimEnd().split("\n");

/**
 * Writes a new recording. `respond` must return etcd's response to the request with that number.
 */
export async function record(respond: (request: number) => Promise<string>): Promise<void> {
  const hashes: string[] = [];
  while (hashes.length < recordedRequests)
    hashes.push(hashResponse(await respond(hashes.length + 1)));
  writeFileSync(path, `${hashes.join("\n")}\n`);
}
