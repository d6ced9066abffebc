/** Tests `ls` with more keys than fit in one response. */
import { expect, test } from "bun:test";
import { storeLimits } from "../../../src/operations/command.ts";
import { client, FakeCluster } from "./client-support.ts";

const { listKeysMax } = storeLimits;
const cluster = new FakeCluster();
const keys = Array.from({ length: 2.5 * listKeysMax }, (_, at) => `k${100_000 + at}`);
for (const key of keys) cluster.write(key, "");

test.each([
  [2.2 * listKeysMax, true],
  [3 * listKeysMax, false],
])(
  "ls --limit %d prints every page and reports whether more keys follow: %p",
  async (limit, hasMore) => {
    const { stdout, stderr } = await client(["ls", "--limit", `${Math.round(limit)}`], {
      cluster,
      stderr: "terminal",
    });
    expect(stdout.trimEnd().split("\n")).toEqual(keys.slice(0, Math.round(limit)));
    expect(stderr.includes("there are more keys")).toBe(hasMore);
  },
);
