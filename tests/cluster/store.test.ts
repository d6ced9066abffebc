/**
 * Tests transactions, counters, lists, exports and key history with the real executable, including
 * while a node is killed.
 */
import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import { type Boat, connect } from "../../src/index.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  runExecutable,
} from "../support/harness/real-cluster.ts";

let cluster: RealCluster;
let boat: Boat;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort: await freePorts(), flags: ["--http=off"] });
  const nodes = `127.0.0.1:${cluster.basePort}`;
  boat = await connect({ nodes, secretFile: cluster.secretFile, timeoutMs: 30_000 });
});

afterEach(() => boat.delete({ prefix: "" }, { inParts: true }));

afterAll(async () => {
  boat?.close();
  await cluster?.destroy();
});

/** Repeats `write` until `read` has finished, and returns the result of `read`. */
async function whileWriting<T>(write: (count: number) => Promise<unknown>, read: () => Promise<T>) {
  let isReading = true;
  const reading = read().finally(() => {
    isReading = false;
  });
  const writeRepeatedly = async () => {
    for (let count = 0; isReading; count++) await write(count);
  };
  const [result] = await Promise.all([reading, writeRepeatedly()]);
  return result;
}

const client = (words: readonly string[], stdin = "") =>
  runExecutable(["client", ...words, "--data", cluster.folder], stdin);

test("counters that several clients increment stay exact when the leader is killed [slow]", async () => {
  const lines = 'incr total\n(do (incr "pairs" 2) (incr "total"))\n'.repeat(60);
  const pipes = Array.from({ length: 4 }, () => client(["--timeout", "30s"], lines));
  const leader = await cluster.leader();
  await cluster.runClusterCommand("kill", `${leader}`);
  await cluster.leader(leader);
  await cluster.runClusterCommand("restart", `${leader}`);
  const results = await Promise.all(pipes);
  expect(results.map(({ exit, stderr }) => ({ exit, stderr }))).toEqual(
    results.map(() => ({ exit: 0, stderr: "" })),
  );
  // Each of the 4 clients adds 2 to each counter 60 times. Every increment was acknowledged, so it
  // must have been applied exactly once.
  expect((await client(["get", "total"])).stdout).toBe("480");
  expect((await client(["get", "pairs"])).stdout).toBe("480");
});

test("a multi-page list is a consistent snapshot, even while keys are being deleted and added", async () => {
  const name = (n: number) => `m/${`${n}`.padStart(5, "0")}`;
  const batches = Array.from({ length: 10 }, (_, batch) => {
    const puts = Array.from({ length: 400 }, (_, n) => `(put "${name(batch * 400 + n)}" "v")`);
    return `(do ${puts.join(" ")})\n`;
  });
  expect((await client([], batches.join(""))).exit).toBe(0);
  // Each transaction deletes the first key and adds one after the last, so there are always 4000
  // keys.
  const move = (n: number) =>
    boat.txn({ do: [{ delete: name(n) }, { put: name(4000 + n), value: "v" }] });
  const firstKeys = new Set<string>();
  await whileWriting(move, async () => {
    while (firstKeys.size < 3) {
      const { exit, stdout } = await client(["ls", "m/", "--json"]);
      expect(exit).toBe(0);
      const { items } = JSON.parse(stdout);
      expect(items).toHaveLength(4000);
      firstKeys.add(items[0].key);
    }
  });
  const first = Number((await boat.list({ prefix: "m/" }, { limit: 1 }))[0].key.slice(2));
  const range = await client(["ls", "--from", name(first + 10), "--to", name(first + 15)]);
  expect(range.stdout.split("\n")).toHaveLength(6);
});

test("an export under load is a consistent snapshot, and can be imported into another cluster [slow]", async () => {
  // The padding spreads the accounts over several pages.
  const accounts = Array.from({ length: 100 }, (_, n) => ({ put: `account/${n}`, value: "100" }));
  const padding = Array.from({ length: 2400 }, (_, n) => ({
    put: `account/${n % 100}/${n}`,
    value: "0",
  }));
  await boat.txn({ do: [...accounts, ...padding] });
  // Transfers between the accounts keep the total at 10,000.
  const transfer = (n: number) =>
    boat.txn({
      do: [
        { increment: `account/${n % 100}`, by: -5 },
        { increment: `account/${(n * 37 + 11) % 100}`, by: 5 },
      ],
    });
  const exported = await whileWriting(transfer, () => client(["export"]));
  expect(exported.exit).toBe(0);
  const accountLines = exported.stdout.split("\n").filter((line) => line.includes('"account/'));
  const sum = accountLines.reduce((total, line) => total + Number(JSON.parse(line).value), 0);
  expect({ lines: accountLines.length, sum }).toEqual({ lines: 2500, sum: 10_000 });
  const other = await RealCluster.up({
    size: 1,
    basePort: await freePorts(),
    flags: ["--http=off"],
  });
  try {
    const target = ["--data", other.folder];
    const imported = await runExecutable(
      ["client", "import", "-", "--json", ...target],
      exported.stdout,
    );
    expect({ exit: imported.exit, stderr: imported.stderr }).toEqual({ exit: 0, stderr: "" });
    const second = await runExecutable(["client", "export", ...target]);
    const withoutRevisions = (text: string) =>
      text.replaceAll(/"(revision|rev|index)":\d+|"(checksum|store)":"\w+"/g, "");
    expect(withoutRevisions(second.stdout)).toBe(withoutRevisions(exported.stdout));
  } finally {
    await other.destroy();
  }
});

test("a key's history contains only the changes that took effect, including changes made by transactions", async () => {
  const lines = [
    "put h 1",
    "put h 2 --if-absent",
    '(do (put "h" "3") (put "h2" "x") (incr "h" 4))',
    "del h",
    '(if (exists "h") (put "h" "never") (put "h" "5"))',
  ];
  for (const line of lines) await client([], `${line}\n`);
  const { exit, stdout } = await client(["history", "h", "--json"]);
  expect(exit).toBe(0);
  const { versions } = JSON.parse(stdout);
  expect(versions.map(({ value }: { value: string | null }) => value)).toEqual([
    "5",
    null,
    "7",
    "1",
  ]);
  const revision = await client(["get", "h", "--revision"]);
  expect(revision.stdout.trim()).toBe(`${versions[0].revision}`);
});

test("`mput` writes one log entry, and a transaction sees all of its keys", async () => {
  expect((await client(["mput", "a", "1", "b", "2"])).exit).toBe(0);
  const both = '(if (and (= (value "a") "1") (= (value "b") "2")) (do (delete "a") (put "b" "3")))';
  const done = JSON.parse((await client(["txn", both, "--json"])).stdout);
  expect(done).toMatchObject({ ok: true, branch: "then" });
  expect((await client(["txn", both, "--json"])).exit).toBe(1);
  expect((await client(["get", "b", "--revision"])).stdout).toBe(`${done.revision}\n`);
  // Node 1 may be a follower that is behind the others.
  const found = await eventually("node 1 has recorded the commit", async () => {
    const { stdout } = await runExecutable(["inspect", cluster.file(1), "--key", "b", "--json"]);
    const entries = stdout
      .split("\n")
      .filter((line) => line !== "")
      .map((line) => JSON.parse(line));
    const wanted = `(transacted (revision ${done.revision})`;
    return entries.find(({ reply }) => reply?.includes(wanted)) ?? null;
  });
  expect(found).toMatchObject({ op: "txn", compare: { kind: "and" } });
});
