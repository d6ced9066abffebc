/**
 * Cuts the commands that change members or files off at each of their steps. An error may say that
 * nothing was changed only if nothing was. partial-changes.test.ts covers the writes to the store.
 */
import { afterEach, expect, test } from "bun:test";
import { cpSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { OperatorError } from "../../../src/base/error.ts";
import * as targets from "../../../src/cli/args/target.ts";
import { Client, machineOf } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import * as nodeClient from "../../../src/connection/node-client.ts";
import * as clusterFiles from "../../../src/devcluster/cluster-file.ts";
import * as control from "../../../src/devcluster/control.ts";
import { FileDisk, folderError } from "../../../src/platform/disk.ts";
import { createSecret, readPeerSecrets, writeSecrets } from "../../../src/platform/secret-file.ts";
import { formatKeyId, keysOf } from "../../../src/protocol/encryption.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { fixturesFolder } from "../../support/harness/released-data.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { simulatedEtcd } from "../gateway/simulated-etcd.ts";
import { client, type RunResult } from "./client-support.ts";
import { Folder, segmentedLog } from "./inspect-support.ts";

afterEach(restoreStubs);

type Attempt = (isCutOff: () => boolean, flags: readonly string[]) => Promise<Outcome>;
type Outcome = Pick<RunResult, "exit" | "stderr"> & { readonly hasChanged: boolean };

const claimsNoChange = /"applied":"no"|nothing was/;

/**
 * Repeats the attempt with one more successful step each time, until the command succeeds. Returns
 * the messages about partial changes, as text.
 */
async function cutOffAtEachStep(attempt: Attempt): Promise<string> {
  const partial: string[] = [];
  for (let count = 0; ; count++)
    for (const flags of [["--json"], []]) {
      let steps = 0;
      const { exit, stderr, hasChanged } = await attempt(() => steps++ >= count, flags);
      restoreStubs();
      if (exit === 0) return partial.join("");
      expect(steps, stderr).toBeGreaterThan(count);
      expect(exit, stderr).not.toBe(70);
      if (hasChanged) expect(stderr).not.toMatch(claimsNoChange);
      else expect(stderr).not.toContain('"applied":"yes"');
      if (hasChanged && flags.length === 0) partial.push(stderr);
    }
}

const run = (words: readonly string[], options = {}): Promise<RunResult> =>
  client(words, { parent: "cluster", ...options });

const contentsOf = ({ path }: Folder, pattern = /./): string =>
  readdirSync(path, { withFileTypes: true })
    .filter((file) => file.isFile() && pattern.test(file.name))
    .map(({ name }) => `${name} ${Bun.hash(readFileSync(join(path, name)))}`)
    .sort()
    .join();

/** Fails like a command whose data folder has become unreadable. */
function stubTarget(isCutOff: () => boolean, target: object): void {
  stub(targets, "resolveTarget", async () => {
    if (isCutOff()) throw folderError("data", new Error("EACCES"));
    return { isLocalCluster: true, ...target };
  });
}

test.each([
  ["add", [1, 2, 3, 4], "node4 was started"],
  ["replace 3", [1, 2, 4], "node4 has replaced node3"],
  ["remove 3", [1, 2], "node3 was removed"],
  ["promote 4", [1, 2, 3, 4], "node4 was promoted"],
  ["transfer 2", [1, 2, 3], "transferred to node2"],
])("cluster %s", async (line, votersAfter, done) => {
  const messages = await cutOffAtEachStep(async (isCutOff, flags) => {
    let hasChanged = false;
    const nodes = [1, 2, 3].map((id) => ({ id }));
    stubTarget(isCutOff, { nodes });
    stub(clusterFiles, "readClusterFile", () => ({ nodes, supervisor: {} }));
    stub(control, "callControl", async (_, { kind }) => {
      if (isCutOff()) throw folderError("data", new Error("EACCES"));
      hasChanged ||= kind !== "state";
      return { added: 4, states: {} };
    });
    stub(nodeClient, "queryPatiently", async () => {
      const voters = hasChanged ? votersAfter : [1, 2, 3];
      const members = { voters, outgoing: [], learners: [], isChanging: false };
      const nodes = voters.map((id) => ({ id, pid: id, status: { members } }));
      return { leader: hasChanged ? 2 : 1, term: 1, quorum: "yes", members, nodes };
    });
    stub(nodeClient, "runAdminRequest", async () => {
      if (isCutOff()) return { kind: "refused", reason: "not-permitted" };
      hasChanged = true;
      return { kind: "done" };
    });
    const { exit, stderr } = await run([...line.split(" "), ...flags]);
    return { exit, stderr, hasChanged };
  });
  expect(messages).toContain(done);
});

/** Runs `rotate-secret` against a node that reloads the secret file at once. */
async function rotate(isCutOff: () => boolean, words: readonly string[], connection = {}) {
  using folder = new Folder();
  const secretFile = folder.file("secret");
  writeSecrets(secretFile, [createSecret()]);
  const before = contentsOf(folder);
  stubTarget(isCutOff, { secretFile, nodes: [{ id: 1 }] });
  const query = async () => {
    const secrets = keysOf(...readPeerSecrets(secretFile))
      .of("peer")
      .map(formatKeyId);
    return { nodes: [{ id: 1, pid: 1, status: { secrets } }] };
  };
  stub(nodeClient, "queryPatiently", query);
  stub(nodeClient, "queryCluster", query);
  const { exit, stderr } = await run(["rotate-secret", "--yes", ...words], { connection });
  return { exit, stderr, hasChanged: contentsOf(folder) !== before };
}

test("cluster rotate-secret", async () => {
  const messages = await cutOffAtEachStep(rotate);
  expect(messages).toContain("has both the new and the old secret");
  expect(messages).toContain("has only the new secret");
});

test("an interrupted `rotate-secret` reports the new secret", async () => {
  const { exit, stderr } = await rotate(() => false, [], { interruptedBy: () => "SIGTERM" });
  expect(exit).toBe(143);
  expect(stderr).toMatch(/was interrupted; .* has both the new and the old secret/);
});

/** Fails the disk's changes to files. */
function stubDisk(isCutOff: () => boolean): void {
  for (const method of ["create", "append", "rename", "remove"]) {
    const original = FileDisk.prototype[method];
    stub(FileDisk.prototype, method, function (name, ...rest) {
      if (isCutOff()) throw new DiskError({ code: "disk-full", operation: method, file: name });
      return original.call(this, name, ...rest);
    });
  }
}

test("cluster recover [slow]", async () => {
  using old = Folder.of(segmentedLog());
  const messages = await cutOffAtEachStep(async (isCutOff, flags) => {
    using out = new Folder();
    stubDisk(isCutOff);
    const words = ["--data", old.path, "--from", "1", "--out", out.path, "--size", "2"];
    const { exit, stderr } = await run(["recover", ...words, ...flags]);
    return { exit, stderr, hasChanged: readdirSync(out.path).length > 0 };
  });
  expect(messages).toContain("contains an incomplete cluster");
});

test("cluster convert [slow]", async () => {
  const messages = await cutOffAtEachStep(async (isCutOff, flags) => {
    using folder = new Folder();
    cpSync(join(fixturesFolder, "format-1-log"), folder.path, {
      recursive: true,
      filter: (path) => !path.includes(".home-"),
    });
    const before = contentsOf(folder, /\.(log|snap)/);
    stubDisk(isCutOff);
    const { exit, stderr } = await run(["convert", "--data", folder.path, ...flags]);
    return { exit, stderr, hasChanged: contentsOf(folder, /\.(log|snap)/) !== before };
  });
  expect(messages).toContain("some journals may have been converted");
});

test("cluster backup [slow]", async () => {
  const { cluster, boat, target } = await simulatedEtcd(1);
  using _cluster = { [Symbol.dispose]: () => cluster.close() };
  await boat.put("key", 1);
  await boat.createKey("app", { write: "app/" });
  const messages = await cutOffAtEachStep(async (isCutOff, flags) => {
    using folder = new Folder();
    const nodes = await Client.open(target);
    const refusal = { kind: "rejected", reason: { kind: "no-leader" }, requestId: null, nodes: [] };
    const submit = nodes.submit.bind(nodes);
    nodes.submit = (request, done) => (isCutOff() ? done(refusal) : submit(request, done));
    const connection = { cluster: new Connection(nodes), nodes };
    const backup = run(["backup", folder.path, ...flags], { connection });
    const { exit, stderr } = await machineOf(target).wait(backup);
    return { exit, stderr, hasChanged: contentsOf(folder) !== "" };
  });
  expect(messages).toContain("the changes so far to the files in");
});

test.each([
  [[], "the journals were converted"],
  [["--fresh"], "the earlier data was deleted"],
])("cluster up %j fails after it has changed the folder [slow]", async (flags, effect) => {
  using folder = new Folder();
  cpSync(join(fixturesFolder, "format-1-log"), folder.path, {
    recursive: true,
    filter: (path) => !path.includes(".home-"),
  });
  stub(control, "serveControl", () => {
    throw new OperatorError({
      code: "port-in-use",
      message: "no port",
      reason: "none is free",
      suggestions: [],
      exitCode: 1,
    });
  });
  const port = ["--base-port", `${await freePorts()}`, "--http", "off"];
  await run(["up", "--data", folder.path, ...port, "--accept-copied-data"]);
  const { stderr } = await run(["up", "--data", folder.path, ...port, ...flags]);
  expect(stderr).toContain("no port");
  expect(stderr).toContain(effect);
});
