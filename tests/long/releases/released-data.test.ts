/**
 * Checks that the current executable opens the data folders of every release
 * (docs/reference/compatibility.md).
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { buildRelease } from "../../../scripts/shared/releases.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { reserveRecordedPorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  isSoak,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import {
  commandRunner,
  copyFixture,
  type FolderDescription,
  fixtures,
  readContents,
  writeFolder,
} from "../../support/harness/released-data.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

const parent = temporaryFolder();
const newFolder = (): string => mkdtempSync(join(parent, "data-"));

let ports: Disposable;

beforeAll(async () => {
  await buildExecutable();
  ports = await reserveRecordedPorts();
});
afterAll(() => ports[Symbol.dispose]());
afterAll(() => rmSync(parent, { recursive: true, force: true }));

/** Starts the cluster, compares its contents with `description`, and writes to it. */
async function expectToOpen(
  folder: string,
  description: FolderDescription,
  { hasJumped = false } = {},
): Promise<void> {
  const { requestId, ...expected } = description;
  const run = commandRunner(executable, folder);
  const json = async (line: string) => JSON.parse(await run(`client ${line} --json`));
  await run("cluster up --detach --http off");
  try {
    const contents = await readContents(run);
    if (hasJumped) {
      expect(contents.revision).toBeGreaterThan(2 ** 40);
      expected.revision = contents.revision;
    }
    expect(contents).toEqual(expected);
    const retry = json(`incr counter --request-id ${requestId}`);
    // A recovered store is a new store without the old sessions. The revision check below shows
    // that the retry had no effect.
    if (hasJumped) await expect(retry).rejects.toThrow("outcome-expired");
    else expect((await retry).value).toBe(3);
    const { revision } = expected.keys.find(({ key }) => key === "color")!;
    const written = await json(`put color new --if-revision ${revision}`);
    expect(written.revision).toBe(expected.revision + 1);
    const [first, ...others] = expected.leases.map(({ lease }) => lease);
    expect((await json("lease grant 1h")).lease).toBeGreaterThan(Math.max(...others));
    await run(`client lease revoke ${first}`);
    expect(await run("client ls leased/")).toBe("leased/b\n");
    await eventually("all members have applied the same entries", async () => {
      const { nodes } = JSON.parse(await run("cluster status --json"));
      return new Set(nodes.map(({ applied }: { applied: number }) => applied)).size === 1 || null;
    });
  } finally {
    await run("cluster down");
  }
}

for (const { name, release, hasSnapshots, basePort } of fixtures) {
  test(`the fixture ${name} opens after --accept-copied-data`, async () => {
    const folder = newFolder();
    const description = copyFixture(name, folder);
    await commandRunner(executable, folder)("cluster up --accept-copied-data");
    await expectToOpen(folder, description);
    const output = await commandRunner(executable, folder)("cluster convert --json");
    expect(JSON.parse(output).converted).toEqual([]);
  });

  // The next test uses the same data as the fixture, but in files that have not been copied.
  if (!isSoak && !hasSnapshots) continue;
  const title = `a folder written by ${release} ${hasSnapshots ? "with" : "without"} snapshots can be opened`;
  test.skipIf(lacksRelease(release))(title, async () => {
    const folder = newFolder();
    const secret = join(parent, "secret");
    ensureSecretFile(secret);
    const flags = hasSnapshots ? ["--secret-file", secret] : [];
    const old = (await buildRelease(release)).executable;
    const options = { executable: old, folder, basePort, hasSnapshots, flags };
    await expectToOpen(folder, await writeFolder(options));
  });
}

test.skipIf(lacksRelease("c388a25"))(
  "a running cluster's files are not converted, and the original files still run after a conversion",
  async () => {
    const folder = newFolder();
    const old = (await buildRelease("c388a25")).executable;
    const run = commandRunner(old, folder);
    await run("cluster up 1 --detach --base-port 23141");
    try {
      await run("client put color blue");
      for (const command of ["convert", "up", "up --fresh", "recover --dry-run"]) {
        const { stderr } = await runExecutable([
          "cluster",
          ...command.split(" "),
          "--data",
          folder,
        ]);
        expect(stderr).toContain("error[folder-locked]");
      }
    } finally {
      await run("cluster down");
    }
    expect(await commandRunner(executable, folder)("cluster convert")).toContain(
      "converted: node1",
    );
    const runOriginals = commandRunner(old, join(folder, "format-1"));
    await runOriginals("cluster up --moved");
    await runOriginals("cluster up --detach");
    try {
      expect(await runOriginals("client get color")).toBe("blue");
    } finally {
      await runOriginals("cluster down");
    }
  },
);

describe("format 1", () => {
  test("three machines convert their data with the commands that a node prints", async () => {
    const source = newFolder();
    const { requestId: _, ...expected } = copyFixture("format-1-log", source);
    const { cluster } = await Bun.file(join(source, "cluster.json")).json();
    const addressOf = (id: number): string => `127.0.0.1:${23_150 + id}`;
    const machines = [1, 2, 3].map((id) => {
      const folder = newFolder();
      const peers = [1, 2, 3].map((peer) => `${peer}=${addressOf(peer)}`).join(",");
      const flags = `--id ${id} --listen ${addressOf(id)} --peers ${peers} --cluster-id ${cluster}`;
      return { id, folder, words: ["node", ...flags.split(" "), "--insecure", "--data", folder] };
    });
    const copyNode = (id: number, from: string, to: string): void => {
      for (const name of readdirSync(from).filter((one) => one.startsWith(`node${id}.`)))
        cpSync(join(from, name), join(to, name));
    };
    for (const { id, folder, words } of machines) {
      copyNode(id, source, folder);
      expect((await runExecutable([...words, "--accept-copied-data"])).exit).toBe(0);
      for (const name of readdirSync(folder))
        if (name.includes(".lock")) rmSync(join(folder, name));
    }

    const lagging = machines[2]!;
    const names = readdirSync(lagging.folder);
    const refused = await runExecutable([...lagging.words, "--json"]);
    expect(refused.exit).toBe(6);
    expect(readdirSync(lagging.folder)).toEqual(names);
    const command = JSON.parse(refused.stderr).error.suggestions[0].replace(/.*rusty-boat /, "");
    for (const { id, folder } of machines.slice(0, 2)) copyNode(id, folder, lagging.folder);
    const result = JSON.parse((await runExecutable([...command.split(" "), "--json"])).stdout);
    expect(result).toMatchObject({ converted: [3], remaining: [1, 2] });
    for (const { folder } of machines.slice(0, 2))
      cpSync(result.file, join(folder, "converted.snap"));

    const mistyped = machines[0]!.words.map((word) => (word === cluster ? "000000000001" : word));
    expect((await runExecutable(mistyped)).stderr).toContain(": the journal was converted");

    const nodes = machines.map(({ words }) =>
      Bun.spawn([executable, ...words], { stderr: "ignore" }),
    );
    try {
      const target = ["--nodes", [1, 2, 3].map(addressOf).join(","), "--timeout", "60s"];
      const run = commandRunner(executable, newFolder());
      const { revision } = JSON.parse(await run(["client", "put", "z", "1", "--json", ...target]));
      expect(revision).toBe(expected.revision + 1);
      const lines = (await run(["client", "export", ...target])).trim().split("\n");
      expect(lines.slice(1, -2).map((line) => JSON.parse(line))).toMatchObject(expected.keys);
    } finally {
      for (const node of nodes) node.kill("SIGKILL");
      await Promise.all(nodes.map(({ exited }) => exited));
    }
  });

  test("`cluster recover` creates a format 2 cluster from a single log", async () => {
    const [folder, out] = [newFolder(), join(newFolder(), "recovered")];
    const description = copyFixture("format-1-log", folder);
    for (const name of readdirSync(folder))
      if (/^node[23]|home/.test(name)) rmSync(join(folder, name));
    mkdirSync(out);
    await commandRunner(executable, folder)(["cluster", "recover", "--from", "1", "--out", out]);
    await expectToOpen(out, description, { hasJumped: true });
  });
});
