/** Real nodes that start with a truncated, overwritten or corrupted log. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { bytesEqual } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { Client } from "../../../src/connection/client.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  getText,
  putText,
  RealCluster,
  runExecutable,
} from "../../support/harness/real-cluster.ts";

const keys = 40;
const victim = 2;

let cluster: RealCluster;
let client: Client;
const random = seededRandom(20_260);

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({
    size: 3,
    basePort: await freePorts(),
    flags: ["--http=off", "--no-repair"],
  });
  client = await cluster.client();
  for (let at = 0; at < keys; at++) await putText(client, `key-${at}`, `value-${at}`);
});

afterAll(async () => {
  client?.close();
  await cluster?.destroy();
});

/** Stops the victim node, applies `change` to its log file and restarts it. */
async function restartOn(change: (bytes: Uint8Array) => Uint8Array): Promise<void> {
  await cluster.runClusterCommand("stop", `${victim}`);
  const file = cluster.file(victim);
  writeFileSync(file, change(new Uint8Array(readFileSync(file))));
  await cluster.runClusterCommand("restart", `${victim}`);
}

const log = (): Promise<string> => Bun.file(`${cluster.folder}/node${victim}.txt`).text();

describe("damage in the last bytes of a node's log", () => {
  const ways = [
    { name: "removed", change: (bytes: Uint8Array, count: number) => bytes.slice(0, -count) },
    {
      name: "replaced by zeros",
      change: (bytes: Uint8Array, count: number) => bytes.fill(0, bytes.length - count),
    },
    {
      name: "replaced by random bytes",
      change: (bytes: Uint8Array, count: number) => {
        for (let at = bytes.length - count; at < bytes.length; at++) bytes[at] = random.below(256);
        return bytes;
      },
    },
  ];
  for (const { name, change } of ways) {
    for (const count of [1, 17, 60]) {
      test(`after the last ${count} bytes were ${name}, the node starts, logs the removal and catches up`, async () => {
        const before = (await log()).length;
        let isChanged = false;
        await restartOn((bytes) => {
          const result = change(new Uint8Array(bytes), count);
          // If the last bytes were already zeros, zeroing them leaves the file intact.
          isChanged = !bytesEqual(result, bytes);
          return result;
        });
        await cluster.caughtUp();
        const warning = /removed an unfinished write from node2\.log: \d+ bytes/;
        if (isChanged) expect((await log()).slice(before)).toMatch(warning);
        expect((await runExecutable(["inspect", "--verify", cluster.file(victim)])).exit).toBe(0);
      });
    }
  }
});

test("with --no-repair, a node with a flipped bit in its log prints the offset and exits with code 6, while the other nodes keep serving requests", async () => {
  let damagedAt: number;
  const flipBit = (bytes: Uint8Array) => {
    damagedAt ??= Math.floor(bytes.length / 2);
    bytes[damagedAt] ^= 4;
    return bytes;
  };
  await restartOn(flipBit);
  onTestFinished(() => restartOn(flipBit));
  const message = await eventually(
    "the node refuses to start",
    async () => /error\[log-damaged\][\s\S]*exit 6/.exec(await log())?.[0] ?? null,
  );
  const offset = Number(/byte (\d+)/.exec(message)?.[1]);
  expect(offset).toBeLessThanOrEqual(damagedAt);
  expect(offset).toBeGreaterThan(damagedAt - 400);
  const verified = await runExecutable(["inspect", "--verify", cluster.file(victim)]);
  expect(verified.exit).toBe(6);
  expect(verified.stdout + verified.stderr).toContain(`byte ${offset}`);
  await putText(client, "after", "the damage");
  expect(await getText(client, "after")).toBe("the damage");
  for (let at = 0; at < keys; at++) expect(await getText(client, `key-${at}`)).toBe(`value-${at}`);
});
