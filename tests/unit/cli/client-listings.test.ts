/**
 * Tests the terminal output of `ls` and `get`, and their behavior with a named key, on a simulated
 * cluster.
 */
import { expect, spyOn, test } from "bun:test";
import { describeExpiry, KeyLines } from "../../../src/cli/commands/client/key-lines.ts";
import { noColors } from "../../../src/cli/output/output.ts";
import { Client } from "../../../src/connection/client.ts";
import { withinRights } from "../../../src/connection/visible-keys.ts";
import { listAllKeys } from "../../../src/operations/command.ts";
import { useBench } from "../library/recipe-support.ts";
import { client } from "./client-support.ts";

const t = useBench();
const terminal = { stdout: "terminal", stderr: "terminal", environment: { NO_COLOR: "1" } };

async function commandLine(options = {}) {
  const open = spyOn(Client, "open");
  await t.cluster.connect(options);
  const cluster = await open.mock.results[0]!.value;
  open.mockRestore();
  return async (line: string, how = {}) => {
    let hasEnded = false;
    const result = client(line.split(" "), { cluster, ...how }).finally(() => (hasEnded = true));
    while (!hasEnded) await t.cluster.advance(5);
    return result;
  };
}

test("on a terminal, ls shows TTLs and collapses each queue into one line, while a pipe gets only the keys", async () => {
  await t.boat.put("a", "1");
  await t.boat.put("b", "2", { expiresAt: Date.parse("2140-01-31T17:00Z") });
  await t.boat.put("queue/z", "3");
  for (const name of ["mail", "mail", "pdf"]) await t.boat.queue(name).add(1);
  const run = await commandLine();
  const keys = (await run("ls")).stdout.trimEnd().split("\n");
  expect(keys.slice(0, 2)).toEqual(["a", "b"]);
  const count = (prefix: string) => keys.filter((key) => key.startsWith(prefix)).length;
  expect((await run("ls", terminal)).stdout.split("\n")).toEqual([
    "a",
    expect.stringMatching(/^b {2}\(expires in \d+ days\)$/),
    `queue/mail/:  (${count("queue/mail/")} keys of a queue; see client queue)`,
    expect.stringMatching(/^queue\/pdf\/: {2}\(\d keys? of a queue/),
    "queue/z",
    "",
  ]);
  expect((await run("ls --limit 3", terminal)).stdout).toContain("(1 key of a queue");
  expect((await run("ls queue/mail/:", terminal)).stdout).toContain("queue/mail/:waiting/");
  const stderr = expect.stringMatching(/^\(expires in \d+ days\)\n$/);
  expect(await run("get b", terminal)).toMatchObject({ stdout: "2\n", stderr });
  expect((await run("get a", terminal)).stderr).toBe("");
  expect(await run("get b", { stderr: "terminal" })).toMatchObject({ stdout: "2", stderr: "" });
});

test("a queue's summary line counts its keys across all pages", () => {
  const lines = new KeyLines({ isTerminal: true, colors: noColors }, "");
  const page = [{ key: "queue/a/:clock", value: null, lease: 0 }];
  expect(lines.format(page, { isLast: false })).toBe("");
  expect(lines.format(page, { isLast: true })).toStartWith("queue/a/:  (2 keys");
});

test("an expiry is described by its lease, or by its timestamp if that is in the past", () => {
  expect(describeExpiry({ lease: 7 })).toBe("expires with lease 7");
  expect(describeExpiry({ lease: 7, expiresAt: 5 })).toBe("expires at 1970-01-01T00:00:00.005Z");
});

test("with a named key, ls lists and counts only the readable keys", async () => {
  for (const key of ["a/1", "a/2", "b/1", "c/1", "c/2", "d"]) await t.boat.put(key, "v");
  const run = await commandLine({
    secret: await t.boat.createKey("k", { write: "a/", read: "c/" }),
  });
  const stderr = "showing only the keys that the named key may read\n";
  for (const [line, keys] of [
    ["ls", "a/1 a/2 c/1 c/2"],
    ["ls --limit 2", "a/1 a/2"],
    ["ls --reverse --limit 3", "c/2 c/1 a/2"],
    ["ls --from a/2 --to c/2 --stale", "a/2 c/1"],
    ["ls --count-only", "4"],
  ])
    expect(await run(line)).toMatchObject({ stdout: `${keys.replaceAll(" ", "\n")}\n`, stderr });
  for (const line of ["ls --json", "ls --count-only --json"]) {
    const result = await run(line);
    expect([JSON.parse(result.stdout).partial, result.stderr]).toEqual([true, ""]);
  }
  expect((await run("ls a/ --json")).stdout).not.toContain("partial");
  expect((await run("ls b/ --json")).error.code).toBe("not-permitted");
});

test.each([
  [{ kind: "list" }, "a@0 c@9 e@9"],
  [{ kind: "count" }, "a@0 c@9 e@9"],
  [{ kind: "list", after: "c1" }, "c@0 e@9"],
  [{ kind: "list", after: "c1", isReversed: true }, "c@0 a@9"],
])("all readable ranges for %j are read at the same revision", async (fields, expected) => {
  const asked: string[] = [];
  const read = async ({ kind, from, revision }) => {
    asked.push(`${from}@${revision}`);
    return { kind: `${kind}ed`, items: [], keys: 0, continueAfter: null, revision: 9 };
  };
  const readable = ["ab", "cd", "ef"].map(([from, to]) => ({ from, to }));
  await withinRights(read, readable)({ ...listAllKeys, ...fields });
  expect(asked.join(" ")).toBe(expected);
});
