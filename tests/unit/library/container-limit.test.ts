/** Tests that a real client learns the memory limit of its container. */
import { afterEach, expect, test } from "bun:test";
import * as fs from "node:fs";
import { Client } from "../../../src/connection/client.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const [version1, version2] = ["4:memory:/\n", "0::/\n"];

test.each([
  ["cgroup v1", version1, "memory.limit_in_bytes", "268435456\n", 256 << 20],
  ["cgroup v1 without a limit", version1, "memory.limit_in_bytes", "9223372036854771712\n", null],
  ["cgroup v2", version2, "memory.max", "268435456\n", 256 << 20],
  ["cgroup v2 without a limit", version2, "memory.max", "max\n", null],
])("a client on Bun has no heap limit, and reads %s", async (_, groups, file, limit, bytes) => {
  const nodes = [{ id: null, address: { host: "127.0.0.1", port: 1 } }];
  const client = await Client.open({
    nodes,
    cluster: 0,
    keys: wellKnownKeys,
    datagramBytesMax: 1200,
  });
  client.close();
  stub(fs, "readFileSync", (path) => {
    if (path.endsWith("cgroup")) return groups;
    return path.endsWith(file) ? limit : "";
  });
  expect([client.heapBytesMax(), client.containerMemoryBytes()]).toEqual([undefined, bytes]);
});
