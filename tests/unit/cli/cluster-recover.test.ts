/** Tests when `cluster recover` reports a majority, and checks everything that it writes. */

import { describe, expect, setSystemTime, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { must } from "../../../src/base/assert.ts";
import { formatClusterId, nodeId } from "../../../src/base/ids.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { readClusterFile, writeClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { withClaimedDisk } from "../../../src/node/executable-claim.ts";
import type { Configuration } from "../../../src/raft/types.ts";
import { checkNotCopied } from "../../../src/storage/copy-detection.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { Folder, LogWriter, put, register, segmentedLog } from "./inspect-support.ts";
import { runArgv } from "./support.ts";

const oldClusterId = 0x4d2;
const upTo = (count: number) => Array.from({ length: count }, (_, at) => nodeId(at + 1));

const membersOf = (
  voters: readonly number[],
  { outgoing = [], learners = [] }: { outgoing?: number[]; learners?: number[] } = {},
): Configuration => ({
  voters: voters.map(nodeId),
  outgoing: outgoing.map(nodeId),
  learners: learners.map(nodeId),
});

const logOf = (node: number, members: Configuration): LogWriter =>
  new LogWriter(node).enterTerm(1, 1).write(["leader", register, members]).advanceCommit();

const recover = (old: Folder, ...words: readonly string[]) =>
  runArgv(rootCommand, ["cluster", "recover", "--data", old.path, ...words]);

/** Opens a journal the same way that a node does at startup. */
const openAsNode = (folder: Folder, id: number, cluster: number) =>
  withClaimedDisk(folder.path, { purpose: "recover", nodes: [nodeId(id)] }, (disk) => {
    const node = nodeId(id);
    checkNotCopied(disk, node);
    const create = { incarnation: 1, configuration: membersOf([9]) };
    return openJournal({ restore: restoreStore, disk, node, cluster, create }).recovered;
  });

const clusterFileOf = ({ path }: Folder) => must(readClusterFile(path), "it was written");
const contentsOf = (folder: Folder) =>
  readdirSync(folder.path)
    .filter((name) => /\.(log|snap|json)$/.test(name))
    .map((name) => [name, readFileSync(folder.file(name), "latin1")]);

test.each([
  ["1 of 2 voters", false, membersOf([1, 2]), [1]],
  ["2 of 2 voters", true, membersOf([1, 2]), [1, 2]],
  ["2 of 4 voters", false, membersOf(upTo(4)), [1, 4]],
  ["3 of 4 voters", true, membersOf(upTo(4)), [1, 2, 4]],
  ["3 of 6 voters", false, membersOf(upTo(6)), [1, 2, 3]],
  ["2 of 4 voters and a learner", false, membersOf(upTo(4), { learners: [5] }), [1, 2, 5]],
  ["half of the old voters", false, membersOf(upTo(3), { outgoing: upTo(4) }), [1, 2]],
  ["half of the new voters", false, membersOf(upTo(4), { outgoing: upTo(3) }), [1, 2]],
  [
    "most of the old and most of the new voters",
    true,
    membersOf(upTo(4), { outgoing: upTo(3) }),
    [1, 2, 4],
  ],
])("whether the logs of %s form a majority: %p", async (_, hasMajority, members, readable) => {
  using old = Folder.of(...readable.map((node) => logOf(node, members)));
  const { stdout } = await recover(old, "--dry-run");
  expect(stdout.includes("no acknowledged write is lost")).toBe(hasMajority);
  expect(stdout.includes("possibly lost: writes after entry 3")).toBe(!hasMajority);
});

describe("the recovered cluster", () => {
  const addressOf = (id: number) => ({ host: "127.0.0.1", port: 28_599 + id });

  /** Writes the cluster.json of a two-node cluster whose second node joined later. */
  function writeOldClusterFile({ path }: Folder): void {
    writeClusterFile(path, {
      ...{ clusterId: oldClusterId, basePort: 28_600, initialNodeCount: 3, highestNodeId: 5 },
      nodes: [
        { id: nodeId(1), address: addressOf(1), pid: 4711, joinedAs: null },
        { id: nodeId(5), address: addressOf(5), pid: null, joinedAs: "voter" },
      ],
      secretFile: "secrets/production",
      supervisor: null,
    });
  }

  posixTest(
    "comes with instructions for keeping the secret and for starting without `cluster up`",
    async () => {
      using old = Folder.of(logOf(1, membersOf([1, 5])));
      using lone = new Folder();
      using pair = new Folder();
      const first = await recover(old, "--from", "1", "--out", lone.path, "--size", "1");
      const flagsOf = (out: Folder) =>
        `--data ${out.path} --cluster-id ${formatClusterId(clusterFileOf(out).clusterId)}`;
      expect(first.stdout).toContain(`first copy its file to ${lone.file("secret")}`);
      expect(first.stdout).toContain(
        `rusty-boat node --id 1 --listen HOST:PORT ${flagsOf(lone)} --secret-file FILE\n`,
      );
      expect(first.stdout).toContain(`open({ data: "${lone.path}" })`);
      writeOldClusterFile(old);
      const { stdout } = await recover(old, "--from", "1", "--out", pair.path);
      expect(stdout).not.toContain("first copy");
      expect(stdout).toContain(
        `--peers 1=HOST1:PORT,2=HOST2:PORT ${flagsOf(pair)} --secret-file secrets/production`,
      );
    },
  );

  test("has as many nodes as the old cluster had voters, even if that number is even", async () => {
    using old = Folder.of(logOf(1, membersOf([1, 3, 4, 6], { learners: [7] })));
    using out = new Folder();
    await recover(old, "--from", "1", "--out", out.path);
    expect(clusterFileOf(out).nodes.map(({ id }) => id)).toEqual(upTo(4));
  });

  test.each([
    [2, []],
    [4, ["--size", "4"]],
  ])(
    "keeps only the ports and the secret from the old cluster.json (%d nodes)",
    async (size, flags) => {
      using old = Folder.of(logOf(1, membersOf([1, 5])));
      using out = new Folder();
      writeOldClusterFile(old);
      const { stdout } = await recover(old, "--from", "1", "--out", out.path, "--json", ...flags);
      const { clusterId, ...file } = clusterFileOf(out);
      expect(clusterId).not.toBe(oldClusterId);
      expect(file).toEqual({
        ...{ basePort: 28_600, initialNodeCount: size, highestNodeId: size },
        nodes: upTo(size).map((id) => ({ id, address: addressOf(id), pid: null, joinedAs: null })),
        secretFile: "secrets/production",
        supervisor: null,
      });
      const last = { index: 3, term: 1 };
      expect(JSON.parse(stdout)).toEqual({
        ...{ ok: true, dryRun: false, from: 1, best: 1, last },
        candidates: [
          { node: 1, kind: "readable", last, commit: 3, damaged: null, hasLostEnd: false },
        ],
        ...{ hasMajority: false, committed: 3, lost: null, uncertain: null },
        ...{ cluster: formatClusterId(clusterId), out: out.path, nodes: upTo(size) },
      });
    },
  );

  test("has the old snapshot, entries and term on every node, but no vote, peers or old members", async () => {
    const log = segmentedLog().snapshot().recordPeer(2, 0xa2).enterTerm(2, 3);
    log.write(["leader", membersOf(upTo(4), { learners: [5] }), put("k", "v")]).advanceCommit();
    log.enterTerm(7, 2);
    using old = Folder.of(log);
    using out = new Folder();
    const before = contentsOf(old);
    expect((await recover(old, "--from", "1", "--out", out.path, "--size", "2")).exit).toBe(0);
    expect(contentsOf(old)).toEqual(before);

    const { clusterId: cluster } = clusterFileOf(out);
    const journals = await Promise.all([1, 2].map((node) => openAsNode(out, node, cluster)));
    const create = { incarnation: 1, configuration: membersOf([9]) };
    const source = openJournal({
      ...{ restore: restoreStore, disk: log.disk, node: nodeId(1), cluster: oldClusterId, create },
    }).recovered;
    const oldSnapshot = must(source.snapshot, "it was taken");
    const { last: base, configuration } = oldSnapshot.metadata;
    const entries = source.entries.filter(({ index }) => index > base.index);
    const members = {
      index: 46,
      term: 2,
      time: 1045,
      kind: "configuration",
      body: membersOf([1, 2]),
    };
    const jump = ["level", "command", "command", "command"].map((kind) =>
      expect.objectContaining({ kind }),
    );
    for (const [at, { snapshot, commitIndex, ...journal }] of journals.entries()) {
      expect(journal as object).toEqual({
        ...{ origin: "opened", openCount: 1, segmentCount: 1, truncatedTail: null },
        identity: { node: at + 1, cluster, incarnation: expect.any(Number) },
        hardState: { term: 7, votedFor: null },
        peers: new Map(),
        ...{ base, configuration, entries: [...entries, members, ...jump] },
      });
      // The new members have not committed their configuration yet.
      expect(commitIndex).toBeWithin(base.index, members.index);
      expect(snapshot?.metadata).toEqual({ ...oldSnapshot.metadata, cluster } as never);
      expect([...(snapshot?.content.keys ?? [])]).toEqual([...oldSnapshot.content.keys]);
    }
    const incarnations = [source, ...journals].map(({ identity }) => identity.incarnation);
    expect(new Set(incarnations).size).toBe(3);
  });

  test("is refused for an outdated log, unless that log is in a folder of its own", async () => {
    const members = membersOf(upTo(4));
    using old = Folder.of(logOf(1, members).write([put("k", "v")]), logOf(2, members));
    using out = new Folder();
    const flags = ["--from", "2", "--out", out.path, "--size", "1"];
    const { exit, stderr } = await recover(old, ...flags);
    expect([exit, readdirSync(out.path)]).toEqual([2, []]);
    expect(stderr).toContain(`cluster recover --data ${old.path} --from 1 --out `);
    expect(stderr).toContain("copy the files node2.* into a folder of their own");
    expect((await recover(old, "--from", "2", "--dry-run")).stdout).toMatch(/^next: .* --from 1 /m);

    using own = Folder.of(logOf(2, members));
    expect((await recover(own, ...flags)).exit).toBe(0);
    const { entries } = await openAsNode(out, 1, clusterFileOf(out).clusterId);
    expect(entries.slice(3, -4)).toMatchObject([{ index: 4, kind: "configuration" }]);
  });

  test.each([
    [".", "rescued"],
    ["rescued", "rescued-2"],
  ])(
    "is refused for the log in %p if the node has saved a newer one in %p",
    async (older, newer) => {
      using old = new Folder();
      using out = new Folder();
      const log = logOf(1, membersOf([1]));
      for (const name of [older, newer]) {
        const folder = old.file(name);
        mkdirSync(folder, { recursive: true });
        log
          .write([put("k", name)])
          .advanceCommit()
          .copyTo(folder);
        if (name !== ".") renameSync(`${folder}/node1.log`, `${folder}/node1.rescued`);
      }
      const recoverFrom = (name: string) =>
        runArgv(rootCommand, [
          "cluster",
          "recover",
          "--data",
          old.file(name),
          "--from=1",
          "--out",
          out.path,
        ]);
      const { exit, stderr } = await recoverFrom(older);
      expect([exit, readdirSync(out.path)]).toEqual([2, []]);
      expect(stderr).toContain(`--data ${old.file(newer)} --from 1`);
      expect((await recoverFrom(newer)).exit).toBe(0);
    },
  );

  test("can come from a renamed snapshot, as `recover`, `restore` and `import` advise", async () => {
    using old = Folder.of(segmentedLog().snapshot());
    using lone = new Folder();
    using out = new Folder();
    const file = lone.file("saved.snap");
    renameSync(old.file(readdirSync(old.path).find((name) => name.endsWith(".snap"))!), file);
    const names = new Set<string | undefined>();
    for (const words of [
      ["cluster", "recover", "--dry-run", "--data", file],
      ["cluster", "recover", "--dry-run", "--data", lone.path],
      ["cluster", "restore", file, "--verify"],
      ["cluster", "restore", lone.path, "--verify"],
      ["client", "import", file],
    ]) {
      const { stderr } = await runArgv(rootCommand, words);
      expect(stderr).not.toMatch(/iconv|as the user|permissions/);
      names.add(/folder as (\S+), and run `rusty-boat cluster recover/.exec(stderr)?.[1]);
    }
    const [name, ...others] = names;
    expect(others).toEqual([]);
    renameSync(file, lone.file(name!));
    expect((await recover(lone, "--from", "1", "--out", out.path)).exit).toBe(0);
    const { snapshot } = await openAsNode(out, 1, clusterFileOf(out).clusterId);
    expect(snapshot?.content.keys.size).toBe(4);
  });

  test("uses higher revisions and lease IDs than the old cluster and than any earlier recovery", async () => {
    using old = Folder.of(logOf(1, membersOf([1, 2])).write([put("k", "v")]));
    const recoverAt = async (time: string) => {
      using out = new Folder();
      setSystemTime(new Date(time));
      await recover(old, "--from", "1", "--out", out.path).finally(() => setSystemTime());
      const machine = storeDefinition().create();
      for (const entry of (await openAsNode(out, 1, clusterFileOf(out).clusterId)).entries) {
        if (entry.kind === "level") machine.setLevel(entry.body);
        if (entry.kind === "command") machine.apply(entry.body, entry, null);
      }
      const { keys, leases } = machine.store;
      expect([keys.size, keys.compactRevision]).toEqual([1, keys.revision]);
      expect(leases.idOffset).toBe(keys.revision - 7);
      return keys.revision;
    };
    expect<number>(await recoverAt("2025-01-02T00:00:00Z")).toBe(86_400 * 200_000);
    expect<number>(await recoverAt("2025-01-02T00:00:01Z")).toBe(86_401 * 200_000);
  });

  test("is not written to a folder that already contains files", async () => {
    using old = Folder.of(logOf(1, membersOf([1, 2])));
    using out = new Folder();
    writeFileSync(out.file("notes"), "");
    const { exit, stderr } = await recover(old, "--from", "1", "--out", out.path);
    expect(exit).toBe(2);
    expect(stderr).toContain("is not empty");
    expect(readdirSync(out.path)).toEqual(["notes"]);
  });

  test("is not written to build output", async () => {
    using old = Folder.of(logOf(1, membersOf([1, 2])));
    using out = new Folder();
    const { exit, stderr } = await recover(old, "--from", "1", "--out", out.file(".next/data"));
    expect([exit, readdirSync(out.path)]).toEqual([2, []]);
    expect(stderr).toMatch(/folder-in-build-output.* as --out/s);
  });
});

test("a leftover snapshot is not preferred to the store that its node has saved", async () => {
  const log = logOf(1, membersOf([1])).snapshot();
  using old = Folder.of(log.write([put("later", "v")]).advanceCommit());
  mkdirSync(old.file("rescued"));
  renameSync(old.file("node1.log"), old.file("rescued/node1.rescued"));
  const { exit, stderr } = await recover(old, "--dry-run");
  expect([exit, stderr]).toEqual([6, expect.stringContaining(old.file("rescued"))]);
});

test.each(["deleted", "emptied"])(
  "a snapshot whose log was %s is recovered, and the later writes are reported as lost",
  async (damage) => {
    const log = logOf(1, membersOf([1]))
      .write([put("k", "v")])
      .advanceCommit()
      .snapshot();
    using old = Folder.of(log.write([put("later", "v")]).advanceCommit());
    using out = new Folder();
    for (const name of readdirSync(old.path).filter((one) => one.endsWith(".log")))
      if (damage === "deleted") rmSync(old.file(name));
      else writeFileSync(old.file(name), "");
    const { exit, stdout } = await recover(old, "--from", "1", "--out", out.path);
    expect([exit, stdout]).toEqual([0, expect.stringContaining("lost: writes after entry 4")]);
    expect(stdout).toContain("using node1's snapshot");
    const { candidates } = JSON.parse((await recover(old, "--dry-run", "--json")).stdout);
    expect(candidates).toMatchObject([{ isSnapshotOnly: true, hasLostEnd: true }]);
    const { snapshot } = await openAsNode(out, 1, clusterFileOf(out).clusterId);
    expect(snapshot?.content.keys.size).toBe(1);

    for (const name of readdirSync(old.path).filter((one) => one.endsWith(".snap")))
      writeFileSync(old.file(name), readFileSync(old.file(name)).subarray(0, -3));
    expect((await recover(old, "--dry-run")).stderr).toContain("no-readable-log");
  },
);
