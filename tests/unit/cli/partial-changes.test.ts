/**
 * Cuts every command that writes to the store off after each of its requests, and compares its error
 * with the store: it may say that nothing was changed only if nothing was.
 */
import { afterAll, expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import * as questions from "../../../src/cli/confirm.ts";
import { Client, machineOf } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { simulatedEtcd } from "../gateway/simulated-etcd.ts";
import { prepare } from "../library/public-writes.ts";
import { times } from "../library/recipe-support.ts";
import { client } from "./client-support.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-partial-"));
afterAll(() => rmSync(folder, { recursive: true }));

/** `data` names a write of public-writes.ts, whose data the command needs. */
type Case = { readonly data?: string; readonly stdin?: string; readonly isPartial?: true };

const manyKeys = times(3, (at) => JSON.stringify({ key: `new/${at}`, value: "x".repeat(900_000) }));

const cases: Record<string, Case> = {
  "client put key 1": {},
  "client del --prefix many/ --in-parts": { data: "delete in parts", isPartial: true },
  "client del --prefix= --in-parts": { data: "delete in parts", isPartial: true },
  "client import -": { stdin: manyKeys.join("\n"), isPartial: true },
  "client prompt": { stdin: "put a 1\nput b 2\n", isPartial: true },
  "client queue add q 1": {},
  "client queue reschedule q waiting --delay 1s": {},
  "client queue pause q --for 1s": { isPartial: true },
  "client queue resume q": {},
  "client queue run q old": {},
  "client queue unschedule q old": {},
  "client queue limits q --running 1": {},
  "client queue cancel q waiting": {},
  "client queue cancel q --all": { isPartial: true },
  "client queue cancel q --all --yes": { isPartial: true },
  "client queue retry q failed --value 2": {},
  "client queue retry q --all": { data: "retry by selector", isPartial: true },
  "client queue discard q failed": {},
  "client queue discard q --all": { isPartial: true },
  "client queue discard q --all --yes": { data: "discard by selector", isPartial: true },
  "client queue remove q": { isPartial: true },
  "client queue remove q --yes": { data: "remove", isPartial: true },
  "cluster key revoke old": {},
  "cluster key quota old 1MiB": { isPartial: true },
  "cluster restore BACKUP --prefix many/ --overwrite": { data: "delete in parts", isPartial: true },
};

/** The commands that only read, send a single request, or leave no key behind. */
const others = `get ls watch history du cas incr expire mput txn outcome lock elect lease status export
  compact bench queue.ls queue.show queue.jobs queue.schedules queue.failed queue.groups`;

test("each `client` command is tested, or is known not to write several times", async () => {
  const { commands } = await rootCommand.commands.client();
  const queueCommands = Object.keys((await commands.queue()).commands).map((one) => `queue.${one}`);
  const tested = Object.keys(cases).flatMap((line) => {
    const [, first, second] = line.split(" ");
    return [first, `${first}.${second}`];
  });
  const known = [...tested, ...others.split(/\s+/)];
  expect(
    [...Object.keys(commands), ...queueCommands].filter((one) => !known.includes(one)),
  ).toEqual([]);
});

/** Runs the command on a new store, and refuses its requests after the first `count`. */
async function cutOff(line: string, { data = "", stdin = "" }: Case, count: number) {
  const { cluster, boat, target } = await simulatedEtcd(1);
  using _cluster = { [Symbol.dispose]: () => cluster.close() };
  await prepare(boat, data);
  const run = async (text: string, allowedCount = Number.POSITIVE_INFINITY) => {
    const nodes = await Client.open(target);
    let sentCount = 0;
    const refusal = { kind: "rejected", reason: { kind: "no-leader" }, requestId: null, nodes: [] };
    const submit = nodes.submit.bind(nodes);
    nodes.submit = (request, done) =>
      sentCount++ < allowedCount ? submit(request, done) : done(refusal);
    const [parent, ...words] = text.replace("BACKUP", backup).split(" ");
    const connection = { cluster: new Connection(nodes), nodes };
    return await machineOf(target).wait(client(words, { parent, connection, stdin }));
  };
  const backup = mkdtempSync(join(folder, "backup-"));
  if (line.includes("BACKUP")) {
    expect(await run("cluster backup BACKUP")).toMatchObject({ exit: 0 });
    await boat.delete({ prefix: "many/" }, { inParts: true });
  }
  const contents = async () => {
    const keys = await boat.list({ prefix: "" }, { keysOnly: true });
    const names = (await boat.namedKeys()).map(({ name, quotaBytes }) => [name, quotaBytes]);
    return JSON.stringify([keys.map(({ key, revision }) => [key.slice(0, 99), revision]), names]);
  };
  const before = await contents();
  using _terminal = spyOn(questions, "canAsk").mockReturnValue(true);
  using _confirm = spyOn(questions, "confirm").mockResolvedValue(true);
  // Alternate between the formats, because each states the effect in its own way.
  const { exit, stderr } = await run(count % 2 === 0 ? line : `${line} --json`, count);
  return { exit, stderr, hasChanged: (await contents()) !== before };
}

const claimsNoChange = /"applied":"no"|exit \d: nothing was/;

test.each(Object.entries(cases))("%s [slow]", async (line, setup) => {
  let isPartial = false;
  for (let count = 0; ; count++) {
    const { exit, stderr, hasChanged } = await cutOff(line, setup, count);
    if (exit === 0) break;
    expect(stderr).toContain("no-quorum");
    if (hasChanged) expect(stderr).not.toMatch(claimsNoChange);
    else if (count === 0) expect(stderr).toMatch(claimsNoChange);
    if (hasChanged && /--all|remove/.test(line))
      expect(stderr).toMatch(/at least \d+ (job|schedule)/);
    isPartial ||= hasChanged;
  }
  expect(isPartial).toBe(setup.isPartial === true);
});
