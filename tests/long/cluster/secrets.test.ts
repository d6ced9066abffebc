/**
 * Tests what each role key permits on the command line, and rotating the secret while the cluster
 * is in use.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import {
  copyFileSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { CounterWorkload } from "../../support/harness/counters.ts";
import { readIfFile } from "../../support/harness/live-files.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  putText,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();

let cluster: RealCluster;
const folder = temporaryFolder();

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort });
});

afterAll(() => cluster?.destroy());

/** Writes the key for `role` to a file and returns the file's path. */
async function keyFile(role: string): Promise<string> {
  const { stdout } = await cluster.runClusterCommand("client-secret", `--role=${role}`);
  const path = join(folder, role);
  writeFileSync(path, stdout, { mode: 0o600 });
  return path;
}

/**
 * Runs a command as a user who has only this key file. Returns the error code, or null if the
 * command succeeds.
 */
async function run(secretFile: string, ...words: readonly string[]): Promise<string | null> {
  const nodes = [0, 1, 2].map((at) => `127.0.0.1:${cluster.basePort + at}`).join();
  const flags = ["--json", `--data=${folder}`, `--nodes=${nodes}`, `--secret-file=${secretFile}`];
  const { exit, stderr } = await runExecutable([...words, ...flags]);
  return exit === 0 ? null : JSON.parse(stderr.trim().split("\n").at(-1)!).error.code;
}

test("the secret is stored in one owner-only file, and never appears in output, arguments or environment variables", async () => {
  expect(statSync(cluster.secretFile).mode & 0o777).toBe(0o600);
  const [, digits = ""] = readFileSync(cluster.secretFile, "utf8").trim().split(":");
  const files = readdirSync(cluster.folder, { recursive: true, withFileTypes: true })
    .filter((file) => file.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));
  if (process.platform === "linux")
    for (const pid of [await cluster.pid(1), await cluster.gatewayPid()])
      files.push(`/proc/${pid}/cmdline`, `/proc/${pid}/environ`);
  const hasSecret = (bytes: Buffer) => bytes.includes(digits) || bytes.includes(digits, 0, "hex");
  expect(files.filter((file) => hasSecret(readIfFile(file) ?? Buffer.alloc(0)))).toEqual([
    cluster.secretFile,
  ]);
  const inspected = [cluster.file(1), cluster.secretFile].map((file) =>
    runExecutable(["inspect", file]),
  );
  expect(
    JSON.stringify(
      await Promise.all([cluster.runClusterCommand("status", "--json"), ...inspected]),
    ),
  ).not.toContain(digits);
});

describe("role keys", () => {
  test("a reader key permits reads, but not writes or cluster changes", async () => {
    const reader = await keyFile("reader");
    expect(await run(reader, "client", "ls")).toBeNull();
    expect(await run(reader, "client", "put", "color", "red")).toBe("not-permitted");
    expect(await run(reader, "client", "del", "color")).toBe("not-permitted");
    expect(await run(reader, "cluster", "transfer", "2")).toBe("not-permitted");
  });

  test("a client key permits writes, but not changing the members, the leader or the secret", async () => {
    const client = await keyFile("client");
    expect(await run(client, "client", "put", "color", "red")).toBeNull();
    for (const words of [
      ["remove", "3"],
      ["promote", "3"],
      ["transfer", "2"],
    ])
      expect(await run(client, "cluster", ...words)).toBe("not-permitted");
    expect(await run(client, "cluster", "rotate-secret")).toBe("wrong-secret");
  });

  test("an operator key permits leadership transfers", async () => {
    const { leader } = await cluster.status();
    const successor = leader === 1 ? "2" : "1";
    expect(await run(await keyFile("operator"), "cluster", "transfer", successor)).toBeNull();
  });
});

test("`rotate-secret` leaves the secret file of another cluster alone", async () => {
  const [other, text] = [join(folder, "other-secret"), `peer:${"5a".repeat(32)}\n`];
  writeFileSync(other, text, { mode: 0o600 });
  expect(await run(other, "cluster", "rotate-secret", "--yes")).toBe("wrong-secret");
  expect(readFileSync(other, "utf8")).toBe(text);
});

test("the secret can be rotated under load without an election, even if the rotation stops halfway", async () => {
  const oldKey = await keyFile("client");
  const client = await cluster.client();
  await putText(client, "color", "red");
  const counters = new CounterWorkload(client, { writers: 4, readers: 2 });
  const before = await cluster.completeStatus();
  const rotate = (...flags: readonly string[]) =>
    cluster.runClusterCommand("rotate-secret", ...flags);
  const linesOfFile = () => readFileSync(cluster.secretFile, "utf8").trim().split("\n");
  const [first] = linesOfFile();

  expect((await rotate("--keep-old")).exit).toBe(0);
  const [second, ...rest] = linesOfFile();
  expect(rest).toEqual([first!]);
  expect(await run(oldKey, "client", "get", "color")).toBeNull();

  expect((await rotate()).exit).toBe(0);
  expect(linesOfFile()).toEqual([second!]);
  expect(await run(oldKey, "client", "get", "color", "--timeout=1s")).toBe("no-cluster");
  expect(await run(await keyFile("client"), "client", "get", "color")).toBeNull();

  // The client reloads the secret file when it changes.
  const { writes } = counters;
  await eventually("writes succeed with the new secret", () =>
    counters.writes > writes + 100 ? "yes" : null,
  );
  await counters.verify();
  client.close();
  const after = await cluster.completeStatus();
  expect([after.leader, after.term]).toEqual([before.leader, before.term]);
});

test("nodes on separate hosts switch to a new secret after the secret file is copied to them twice", async () => {
  const addresses = [basePort + 11, basePort + 12].map((port) => `127.0.0.1:${port}`);
  const peers = addresses.map((address, at) => `${at + 1}=${address}`).join();
  const files = addresses.map((_, at) => join(folder, `host${at + 1}`));
  for (const file of files) copyFileSync(cluster.secretFile, file);
  const nodes = addresses.map((address, at) => {
    const flags = [`--id=${at + 1}`, `--listen=${address}`, `--peers=${peers}`];
    const data = temporaryFolder();
    return Bun.spawn(
      [executable, "node", ...flags, `--data=${data}`, `--secret-file=${files[at]}`],
      { stdio: ["ignore", "ignore", "ignore"] },
    );
  });
  /** Runs `rotate-secret` until it times out, and returns what it was waiting for. */
  const rotate = async () => {
    const flags = ["--json", `--data=${folder}`, `--nodes=${addresses}`, "--timeout=5s"];
    const words = ["cluster", "rotate-secret", `--secret-file=${files[0]}`, ...flags];
    const { stderr } = await runExecutable(words);
    return JSON.parse(stderr.trim().split("\n").at(-1)!).error.reason;
  };
  /** Replaces the second host's file atomically, as an operator would. */
  const copy = () => {
    copyFileSync(files[0]!, `${files[1]}.new`);
    renameSync(`${files[1]}.new`, files[1]!);
  };
  const status = [
    ...["cluster", "status", "--timeout=5s", `--data=${folder}`, `--nodes=${addresses}`],
    `--secret-file=${files[0]}`,
  ];
  try {
    await eventually("both nodes respond", async () =>
      (await runExecutable(status)).exit === 0 ? "yes" : null,
    );
    expect(await rotate()).toBe("waited for node2 to accept the new secret");
    copy();
    expect(await rotate()).toBe("waited for node2 to reject the old secret");
    copy();
    await eventually("both nodes accept only the new secret", async () => {
      const { stdout } = await runExecutable([...status, "--json"]);
      const accepted: string[][] = JSON.parse(stdout).nodes.map(
        (node: { secrets: string[] | null }) => node.secrets ?? [],
      );
      return accepted.every((ids) => ids.length === 1 && ids[0] === accepted[0]?.[0]) || null;
    });
  } finally {
    for (const node of nodes) node.kill("SIGKILL");
  }
});

test("rotating a local cluster's secret also waits for a member that has its own copy of the secret", async () => {
  await using local = await RealCluster.up({
    size: 1,
    basePort: basePort + 20,
    flags: ["--http=off"],
  });
  const data = temporaryFolder();
  copyFileSync(local.secretFile, join(data, "secret"));
  const flags = [
    "--id=9",
    `--listen=127.0.0.1:${basePort + 13}`,
    `--join=127.0.0.1:${local.basePort}`,
  ];
  const node = Bun.spawn([executable, "node", ...flags, `--data=${data}`], { stderr: "ignore" });
  try {
    await eventually("the node is a member", async () => {
      const { nodes } = await local.status();
      return nodes.find(({ id, applied }) => id === 9 && applied > 0) ?? null;
    });
    const { exit, stderr } = await local.runClusterCommand("rotate-secret", "--timeout=5s");
    expect(exit).toBe(1);
    expect(stderr).toMatch(/waited for .*node9 to accept the new secret/);
  } finally {
    node.kill("SIGKILL");
  }
});
