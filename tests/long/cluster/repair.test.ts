/**
 * Tests real nodes that start with damage in the middle of their log, and must fetch the lost
 * entries from other nodes.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { must } from "../../../src/base/assert.ts";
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
import { step } from "../../support/harness/step.ts";

const keys = 30;

let cluster: RealCluster;
let client: Client;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort: await freePorts(), flags: ["--http=off"] });
  client = await cluster.client();
  for (let at = 0; at < keys; at++) await putText(client, `key-${at}`, `value-${at}`);
  await cluster.caughtUp();
});

afterAll(async () => {
  client?.close();
  await cluster?.destroy();
});

/**
 * Flips a bit in the record that contains `value`, in the middle of the log. Returns the contents
 * of the damaged file.
 */
function damage(node: number, value: string): Uint8Array {
  const path = cluster.file(node);
  const bytes = readFileSync(path);
  const offset = bytes.indexOf(value);
  expect(offset).toBeGreaterThan(0);
  bytes[offset] = bytes[offset]! ^ 1;
  writeFileSync(path, bytes);
  return bytes;
}

const log = (node: number): Promise<string> => Bun.file(`${cluster.folder}/node${node}.txt`).text();

async function expectEqualLogs(): Promise<void> {
  const files = [1, 2, 3].map((node) => cluster.file(node));
  for (const other of files.slice(1)) {
    const { exit, stdout, stderr } = await runExecutable([
      "inspect",
      must(files[0], "n1"),
      "--diff",
      other,
    ]);
    expect(exit, stdout + stderr).toBe(0);
  }
  expect((await runExecutable(["inspect", "--verify", ...files])).exit).toBe(0);
}

test("nodes repair their damaged logs from each other, unless every copy of an entry is damaged", async () => {
  await step(
    "a node with a flipped bit in its log reports the damage, fetches the entry and keeps the damaged file",
    async () => {
      await cluster.runClusterCommand("stop", "2");
      await putText(client, "meanwhile", "the others go on");
      const damaged = damage(2, "value-7");
      await cluster.runClusterCommand("restart", "2");
      await cluster.caughtUp();
      const lines = await log(2);
      expect(lines).toMatch(/n2 has a damaged journal \(node2\.log at byte \d+ \(\d+ bytes\)\)/);
      expect(lines).toMatch(/n2 has repaired its journal.*entries fetched: \d+ from n[13]/);
      expect(readFileSync(`${cluster.file(2)}.damaged-1`)).toEqual(Buffer.from(damaged));
      await expectEqualLogs();
      expect(await getText(client, "key-7")).toBe("value-7");
    },
  );

  await step(
    "two nodes with damage in different entries repair each other while the third is down",
    async () => {
      for (const node of ["1", "2", "3"]) await cluster.runClusterCommand("stop", node);
      damage(1, "value-11");
      damage(3, "value-12");
      // Node 2 stays down, so each lost entry exists only on the other damaged node.
      const starting = [
        cluster.runClusterCommand("restart", "1"),
        cluster.runClusterCommand("restart", "3"),
      ];
      await Promise.all(starting);
      await cluster.leader();
      expect(await getText(client, "key-11")).toBe("value-11");
      expect(await getText(client, "key-12")).toBe("value-12");
      await cluster.runClusterCommand("restart", "2");
      await cluster.caughtUp();
      expect(await log(1)).toContain("entries fetched: 1 from n3");
      expect(await log(3)).toContain("entries fetched: 1 from n1");
      await expectEqualLogs();
    },
  );

  await step(
    "if the same entry is damaged on every node, all nodes exit with 6 and name the entry",
    async () => {
      for (const node of ["1", "2", "3"]) await cluster.runClusterCommand("stop", node);
      for (const node of [1, 2, 3]) damage(node, "value-20");
      for (const node of ["1", "2", "3"]) void cluster.runClusterCommand("restart", node);
      for (const node of [1, 2, 3]) {
        const message = await eventually(
          `node ${node} refuses to start`,
          async () =>
            /error\[journal-unrepairable\][\s\S]*exit 6/.exec(await log(node))?.[0] ?? null,
        );
        expect(message).toMatch(/no other node has a good copy of entry \d+: /);
        expect(message).toContain("has a damaged copy");
        expect(message).toContain(`rusty-boat cluster replace ${node}`);
        expect(existsSync(`${cluster.file(node)}.repaired`)).toBe(false);
      }
    },
  );
});
