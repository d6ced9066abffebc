/**
 * Tests nodes whose memory limit is set on a hidden parent cgroup, as in an ECS task. The cgroup's
 * files are mocked in a mount namespace.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  runExecutable,
  runProgram,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacks, lacksProgram } from "../../support/harness/skip.ts";

const isSkipped =
  lacksProgram("unshare") ||
  lacks("the permission for `unshare -rm`", Bun.spawnSync(["unshare", "-rm", "true"]).success);

const mib = 2 ** 20;
const port = await freePorts();
const folder = temporaryFolder();
const backup = join(folder, "backup");
const value = new Uint8Array(256 << 10);
/** A backup of 48 MiB, which is more than the quota of a node with the least memory. */
const keyCount = 192;

/** Returns the arguments with which `unshare` runs a command below a parent's limit. */
const belowLimit = (limitMib, ...words) => [
  "-rm",
  "sh",
  "-c",
  `mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory &&
    echo hierarchical_memory_limit ${limitMib * mib} > /sys/fs/cgroup/memory/memory.stat &&
    mount --bind ${folder}/cgroup /proc/$$/cgroup && exec "$@"`,
  "sh",
  ...words,
];

describe.skipIf(isSkipped)("below the limit of a hidden parent cgroup", () => {
  const nodes = [];

  beforeAll(async () => {
    await buildExecutable();
    writeFileSync(join(folder, "cgroup"), "4:memory:/task/container\n");
    const boat = await open({ data: join(folder, "source"), backup });
    for (let at = 0; at < keyCount; at++) await boat.put(`k/${at}`, value);
    await boat.dispose();
  });

  afterAll(async () => {
    for (const node of nodes) node.kill("SIGKILL");
    await Promise.all(nodes.map(({ exited }) => exited));
  });

  const address = `127.0.0.1:${port}`;
  const nodeWords = ["node", "--id=1", "--insecure", `--listen=${address}`, `--data=${folder}/n`];
  function startNode() {
    nodes.push(
      Bun.spawn(["unshare", ...belowLimit(200, executable, ...nodeWords)], { stderr: "pipe" }),
    );
    return nodes.at(-1);
  }
  const untilQuota = (what, holds) =>
    eventually(`the quota is ${what}`, async () => {
      const { stdout } = await runExecutable(["cluster", "status", "--json", `--nodes=${address}`]);
      const bytes = Number(/"quotaBytes":(\d+)/.exec(stdout)?.[1]);
      return holds(bytes / mib) ? bytes : null;
    });

  test("the limit caps the quota, except for a restore or a store that does not fit", async () => {
    const first = startNode();
    const cappedBytes = await untilQuota("capped", (size) => size < 40);
    const restore = ["cluster", "restore", backup, `--nodes=${address}`, "--timeout=60s"];
    expect(await runExecutable([...restore, "--prefix=k/"])).toMatchObject({
      exit: 1,
      stderr: expect.stringContaining("nothing was written"),
    });
    expect(await runExecutable(restore)).toMatchObject({
      exit: 0,
      stderr: expect.stringContaining("raise the memory limit"),
    });
    first.kill();
    expect(await first.stderr.text()).toContain("200 MiB of memory, of the container's 200 MiB");

    const second = startNode();
    const boat = await connect({ nodes: address, timeoutMs: 60_000 });
    try {
      await boat.put("more", value);
      await untilQuota("still large", (size) => size > 100);
      await boat.delete({ prefix: "k/" });
      await untilQuota("capped again", (size) => size * mib === cappedBytes);
      const fill = async () => {
        for (let at = 0; at < keyCount; at++) await boat.put(`k/${at}`, value);
      };
      await expect(fill()).rejects.toMatchObject({ code: "store-full" });
      await untilQuota("capped for a full store", (size) => size * mib === cappedBytes);
    } finally {
      boat.close();
    }
    second.kill();
    expect(await second.stderr.text()).toContain("too large for its 200 MiB");
  });

  test("an explicit --memory-max has no fallback", async () => {
    const words = [executable, ...nodeWords, "--check"];
    const byDefault = await runProgram("unshare", belowLimit(512, ...words));
    expect(byDefault.stdout).toContain(`--memory-max=${512 * mib}\n--memory-fallback=`);
    const explicit = await runProgram("unshare", belowLimit(512, ...words, "--memory-max=1GiB"));
    expect(explicit.stdout).toContain(`--memory-max=${1024 * mib}\n--mtu=`);
  });

  test("an embedded node restores a backup that exceeds its quota, and warns", async () => {
    const options = { data: join(folder, "embedded"), backup, restoreIfEmpty: true };
    const program = `
      import { open } from ${JSON.stringify(join(import.meta.dir, "../../../src/embedded.ts"))};
      const boat = await open({ ...${JSON.stringify(options)}, log: ({ message }) => console.log(message) });
      await boat.put("more", "x".repeat(10_000));
      console.log("restored", (await boat.get("k/${keyCount - 1}")).bytes.length);
      await boat.dispose();`;
    const result = await runProgram("unshare", belowLimit(128, process.execPath, "-e", program));
    expect([result.exit, result.stderr]).toEqual([0, ""]);
    expect(result.stdout).toMatch(
      /may use 128 MiB of memory.*raise the memory limit.*restored 262144/s,
    );
  });

  test("an embedded node gets a quarter of the limit, but a store that needs more keeps its quota", async () => {
    /** Opens a folder, runs `work`, and returns the number of values that then fit in total. */
    const capacityOf = async (name, options, work = "") => {
      const settings = JSON.stringify({ data: join(folder, name), ...options });
      const program = `
        import { open } from ${JSON.stringify(join(import.meta.dir, "../../../src/embedded.ts"))};
        const boat = await open({ ...${settings}, timeoutMs: 60_000, log() {} });
        ${work}
        const put = (at) => boat.put("k/" + at, new Uint8Array(${value.length}));
        let count = await boat.count({ prefix: "k/" });
        // The limit ends the loop if the store gets the quota of the whole machine.
        while (count < 1000 && (await put(count).then(() => true, () => false))) count += 1;
        console.log(count);
        await boat.dispose();`;
      const result = await runProgram("unshare", belowLimit(256, process.execPath, "-e", program));
      expect([result.exit, result.stderr]).toEqual([0, ""]);
      return Number(result.stdout);
    };
    // An explicit 256 MiB gives the quota that 0.12.0 had by default. A quarter is raised to 128 MiB.
    const whole = await capacityOf("whole", { memoryBytes: 256 * mib });
    expect(await capacityOf("new", {})).toBeLessThan(whole / 2);
    expect(await capacityOf("whole", {}, `await boat.delete("k/${whole - 1}");`)).toBe(whole);
  });
});
