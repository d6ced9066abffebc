/** Checks the garbage that a scan of groups leaves on Node.js, which counts toward `memoryBytes`. */
import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const source = join(import.meta.dir, "../../../src/store/queues/group-table.ts");
const groups = 40_000;

const program = `
  import { getHeapSpaceStatistics } from "node:v8";
  import { GroupTable } from ${JSON.stringify(source)};
  const oldBytes = () =>
    getHeapSpaceStatistics().find((space) => space.space_name === "old_space").space_used_size;
  const table = new GroupTable();
  for (let at = 0; at < ${groups}; at++) table.add("scope1", "user-" + at, "scope2").ready = 1;
  for (let at = 0; at < ${groups}; at++) table.edit("scope1", "user-" + at).ready = 2;
  gc();
  gc();
  const before = oldBytes();
  let [jobs, peak] = [0, before];
  for (const { ready } of table.inOrder("scope1")) {
    jobs += ready;
    if (jobs % 2000 === 0) peak = Math.max(peak, oldBytes());
  }
  console.log(JSON.stringify({ jobs, grownBytes: peak - before }));`;

test.skipIf(lacksProgram("node"))(
  "a scan of all groups, as for a snapshot, does not fill V8's old generation [slow]",
  async () => {
    const outdir = temporaryFolder();
    writeFileSync(join(outdir, "scan.ts"), program);
    const entrypoints = [join(outdir, "scan.ts")];
    await Bun.build({ entrypoints, outdir, target: "node", naming: "scan.mjs" });
    // The young generation is as small as in an embedded node's thread.
    const flags = ["--expose-gc", "--max-semi-space-size=2"];
    const { jobs, grownBytes } = await Bun.$`node ${flags} ${join(outdir, "scan.mjs")}`.json();
    expect(jobs).toBe(2 * groups);
    expect(grownBytes).toBeLessThan(2 << 20);
  },
);
