/**
 * Creates and copies data folders written by earlier releases, along with each release's own
 * description of their contents.
 */
import { cpSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { eventually, runProgram } from "./real-cluster.ts";

/**
 * The contents of a data folder, which every release that opens the folder must report identically.
 */
export type Contents = {
  readonly keys: readonly { key: unknown; value: unknown; revision: number }[];
  readonly leases: readonly { lease: number; ttlMs: number; keys: number }[];
  readonly voters: readonly number[];
  readonly learners: readonly number[];
};

export type FolderDescription = Contents & {
  /** The store's revision. In format 1, this is the last log index. */
  readonly revision: number;
  /** The request ID of the `incr counter` call that returned 3. */
  readonly requestId: string;
};

/**
 * Returns a function that runs a command on the data folder and returns its stdout. The function
 * throws unless the exit code is in `exits`.
 */
export const commandRunner =
  (executable: string, folder: string) =>
  async (line: string | readonly string[], { stdin = "", exits = [0] } = {}): Promise<string> => {
    const words = typeof line === "string" ? line.split(" ") : line;
    const result = await runProgram(executable, [...words, "--data", folder], stdin);
    if (exits.includes(result.exit)) return result.stdout;
    throw new Error(`${words.join(" ")}: exit ${result.exit}: ${result.stdout}${result.stderr}`);
  };

export type Runner = ReturnType<typeof commandRunner>;

const jsonLines = (text: string) =>
  text
    .split("\n")
    .filter((line) => line !== "")
    .map((line) => JSON.parse(line));

/**
 * Reads the contents of a running cluster through the CLI. It also accepts `rev` and `index`, which
 * are the first release's names for a revision.
 */
export async function readContents(run: Runner): Promise<Contents & { readonly revision: number }> {
  const [first, ...items] = jsonLines(await run("client export")).slice(0, -1);
  const leases: Contents["leases"] = JSON.parse(await run("client lease ls --json")).items;
  const { voters, learners } = JSON.parse(await run("cluster status --json")).members;
  return {
    revision: first.revision ?? first.index,
    keys: items.map(({ key, value, revision, rev }) => ({ key, value, revision: revision ?? rev })),
    leases: leases.map(({ lease, ttlMs, keys }) => ({ lease, ttlMs, keys })),
    voters,
    learners,
  };
}

/**
 * Creates a data folder by starting a cluster, performing every kind of write, and stopping it. The
 * last voter is killed before the final writes.
 *
 * If `hasSnapshots` is true, the first log segments have been compacted away, node 1 has been
 * removed, node 4 is a voter and node 5 is a learner.
 */
export async function writeFolder(options: {
  readonly executable: string;
  readonly folder: string;
  readonly basePort: number;
  readonly hasSnapshots: boolean;
  readonly flags?: readonly string[];
}): Promise<FolderDescription> {
  const { executable, folder, basePort, hasSnapshots, flags = [] } = options;
  const run = commandRunner(executable, folder);
  const json = async (line: string) => JSON.parse(await run(`${line} --json`));
  const script = (lines: readonly string[]) => run("client", { stdin: `${lines.join("\n")}\n` });
  const isFirstRelease = (await run("client put --help")).includes("--if-rev ");
  const snapshots = hasSnapshots ? ["--snapshot-every", "16", "--segment-size", "4KiB"] : [];
  await run([
    "cluster",
    "up",
    "3",
    "--detach",
    "--base-port",
    `${basePort}`,
    ...snapshots,
    ...flags,
  ]);
  let description: FolderDescription;
  try {
    const [ifRevision, revisionOf] = isFirstRelease
      ? ["--if-rev", "rev"]
      : ["--if-revision", "revision"];
    const { lease } = await json("client lease grant 2h");
    const { lease: revoked } = await json("client lease grant 1h");
    const written = await json("client put color blue");
    const revision = written.revision ?? written.index;
    await run("client put binary --stdin", { stdin: "\0\u0001ü\n" });
    await run(`client put color red ${ifRevision} ${revision - 1}`, { exits: [1] });
    await run("client put color black --if-absent", { exits: [1] });
    await script([
      "put brief gone --ttl 100ms",
      ...Array.from({ length: hasSnapshots ? 40 : 3 }, (_, n) => `put key/${n} value-${n}`),
      `put color green ${ifRevision} ${revision}`,
      "cas key/1 value-1 swapped",
      "del key/2",
      "incr counter",
      "incr counter",
      `put leased/a 1 --lease ${lease}`,
      `put leased/b 2 --lease ${lease}`,
      `put revoked 1 --lease ${revoked}`,
      `lease revoke ${revoked}`,
      "incr leased/a",
      "put own 1 --ttl 3h",
    ]);
    await run("client incr counter");
    const logs = [1, 2, 3].map((node) => join(folder, `node${node}.log`));
    const requests = jsonLines(
      await run(["inspect", ...logs, "--from", "1", "--kind", "incr", "--json"]),
    );
    const requestId = `${Math.max(...requests.map(({ session }) => session))}-1`;
    if (hasSnapshots) {
      await run("cluster add");
      await run("cluster remove 1");
      await run("cluster add --learner");
      await script(Array.from({ length: 12 }, (_, n) => `put more/${n} ${n}`));
    }
    await eventually("the brief lease expires", async () =>
      (await run("client get brief", { exits: [0, 1] })) === "" ? true : null,
    );
    await run(`cluster kill ${hasSnapshots ? 4 : 3}`);
    const current = await json("client get color");
    const condition = `(= (${revisionOf} "color") ${current.revision ?? current.rev})`;
    await run([
      "client",
      "txn",
      `(if ${condition} (do (put "txn" "then") (delete "key/0")) (put "txn" "else"))`,
    ]);
    await script(["put leased/b unleased", `lease keep-alive ${lease}`, "mput m1 1 m2 2"]);
    description = { ...(await readContents(run)), requestId };
  } finally {
    await run("cluster down");
  }
  if (!isFirstRelease) return description;
  // In the first release, the revision is the last log index. Read it from the logs, because an
  // election during shutdown can append another entry.
  const logs = [...description.voters, ...description.learners].map((id) =>
    join(folder, `node${id}.log`),
  );
  const ends = jsonLines(await run(["inspect", ...logs, "--verify", "--json"])).map(
    ({ last }) => last,
  );
  const [last] = ends.sort((a, b) => b.term - a.term || b.index - a.index);
  return { ...description, revision: last.index };
}

export const fixturesFolder = join(dirname(import.meta.dir), "fixtures");

export const isDataOfFixture = (path: string): boolean => !/(\.txt|\.lock.*|secret)$/.test(path);

/**
 * The data folders in tests/support/fixtures. Each has a fixed base port, because membership
 * changes record the nodes' ports in the log.
 */
export const fixtures = [
  { name: "format-1-log", release: "c388a25", hasSnapshots: false, basePort: 23_101 },
  { name: "format-1-snapshots", release: "c388a25", hasSnapshots: true, basePort: 23_111 },
  { name: "format-2-log", release: "f6f3598a", hasSnapshots: false, basePort: 23_121 },
  { name: "format-2-snapshots", release: "f6f3598a", hasSnapshots: true, basePort: 23_131 },
] as const;

export type FixtureName = (typeof fixtures)[number]["name"];

export const describeFixture = (name: FixtureName): FolderDescription =>
  JSON.parse(readFileSync(join(fixturesFolder, `${name}.json`), "utf8"));

/**
 * Copies a fixture to `folder` and returns its description. The files' inodes differ from the
 * originals, so a node will detect that the data was copied.
 */
export function copyFixture(name: FixtureName, folder: string): FolderDescription {
  cpSync(join(fixturesFolder, name), folder, { recursive: true });
  return describeFixture(name);
}
