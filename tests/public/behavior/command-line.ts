/** The command line, used on the same store as the library. Scripts rely on JSON and exit codes. */
import { expect } from "bun:test";
import type { Context } from "../context.ts";
import { test } from "../suite.ts";

/** Runs a command with `--json`, and returns the fields of its result along with its exit code. */
async function json(t: Context, ...words: readonly string[]): Promise<Record<string, unknown>> {
  const { exit, stdout, stderr } = await t.command([...words, "--json"]);
  return { ...JSON.parse(stdout || stderr), exit };
}

test.real.long(
  "commands read and write the same keys as the library, and exit with 1 if a condition fails",
  async (t) => {
    const key = `${t.prefix}k`;
    expect((await t.command(["client", "put", key, "--stdin"], "two\nlines\n")).exit).toBe(0);
    const { revision } = (await t.boat.get("k"))!;
    expect(await json(t, "client", "get", key)).toMatchObject({
      exit: 0,
      value: "two\nlines\n",
      revision,
    });
    expect(await json(t, "client", "cas", key, "other", "new")).toMatchObject({
      exit: 1,
      error: { code: "compare-failed" },
    });
    expect(await json(t, "client", "del", key)).toMatchObject({ exit: 0, ok: true });
    expect(await t.boat.get("k")).toBeNull();
  },
);

test.real.long("`client queue` shows the jobs that the library has added", async (t) => {
  await t.boat.queue("q").add({ to: "ann" }, { id: "a" });
  const { exit, stdout } = await t.command(["client", "queue", "show", `${t.prefix}q`, "--json"]);
  expect([exit, JSON.parse(stdout)]).toMatchObject([0, { waiting: 1 }]);
});

test.real.long.alone(
  "`cluster status` and `cluster doctor` find nothing wrong with a healthy store",
  async (t) => {
    await t.within(0, async () => {
      expect(await json(t, "cluster", "status")).toMatchObject({ exit: 0, quorum: true });
      expect(await json(t, "cluster", "doctor")).toMatchObject({ exit: 0 });
    });
  },
);

test.real.long.alone(
  "`client watch` fails if the changes that it needs have been compacted",
  async (t) => {
    const { revision } = await t.boat.put("k", "1");
    await t.boat.put("k", "2");
    await t.boat.compact((await t.boat.put("k", "3")).revision);
    // A follower still has the changes until it applies the compaction.
    await t.within(0, async () => {
      const words = ["client", "watch", t.prefix, `--from=${revision}`, "--count=1"];
      expect(await json(t, ...words)).toMatchObject({ exit: 1, error: { code: "compacted" } });
    });
  },
);
