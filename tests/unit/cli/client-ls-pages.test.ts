/** `ls` over more keys than one response has. */
import { expect, test } from "bun:test";
import { storeLimits } from "../../../src/store/operations/command.ts";
import { client, FakeCluster } from "./client-support.ts";

const { listKeysMax } = storeLimits;
const cluster = new FakeCluster();
const keys = Array.from({ length: 2.5 * listKeysMax }, (_, at) => `k${100_000 + at}`);
for (const key of keys) cluster.write(key, "");

test.each([
  [2.2 * listKeysMax, true],
  [3 * listKeysMax, false],
])(
  "with --limit %d, it prints every page, and says that more keys follow: %p",
  async (limit, hasMore) => {
    const { stdout, stderr } = await client(["ls", "--limit", `${Math.round(limit)}`], {
      cluster,
      stderr: "terminal",
    });
    expect(stdout.trimEnd().split("\n")).toEqual(keys.slice(0, Math.round(limit)));
    expect(stderr.includes("there are more keys")).toBe(hasMore);
  },
);
