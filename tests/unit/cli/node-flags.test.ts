/**
 * Tests how the flags of `node` are parsed and validated, and how a configuration is formatted back
 * into flags.
 */
import { afterAll, describe, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { formatClusterId, nodeId } from "../../../src/base/ids.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { derivedClusterId, type NodeConfig, nodeArguments } from "../../../src/node/config.ts";
import { memoryLimitBytes } from "../../../src/platform/resources.ts";
import { formatSecret, parseSecret } from "../../../src/platform/secret-text.ts";
import { keysOf, type Role, roles } from "../../../src/protocol/encryption.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { runArgv } from "./support.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-flags-"));
afterAll(() => rmSync(folder, { recursive: true }));
const peerFile = join(folder, "peer");
const clientFile = join(folder, "client");
const digits = "0123456789abcdef".repeat(4);
writeFileSync(peerFile, `peer:${digits}\n`, { mode: 0o600 });
writeFileSync(clientFile, `client:${digits}\n`, { mode: 0o600 });
writeFileSync(join(folder, "other"), "hello", { mode: 0o600 });
writeFileSync(join(folder, "exposed"), `peer:${digits}\n`, { mode: 0o644 });

/**
 * Runs `node --check --json`. Adds a secret file unless `args` already specifies a secret file or a
 * data folder.
 */
function runCheck(args: readonly string[]) {
  const secret = args.some((arg) => /^--(secret-file|data)=/.test(arg))
    ? []
    : [`--secret-file=${peerFile}`];
  return runArgv(rootCommand, ["node", ...args, ...secret, "--check", "--json"]);
}
const check = async (...args: string[]) => {
  const result = await runCheck(args);
  expect(result.stderr).toBe("");
  return JSON.parse(result.stdout);
};
const refused = async (...args: string[]) => {
  const result = await runCheck(args);
  expect(result.stdout).toBe("");
  const { code, exitCode, message } = JSON.parse(result.stderr).error;
  return { code, exitCode, message };
};
const peers = "--peers=1=127.0.0.1:7101,2=127.0.0.1:7102,3=127.0.0.1:7103";

describe("the effective configuration", () => {
  test("has defaults that suit a cluster on a single machine", async () => {
    expect(
      await check("--id=2", "--listen=127.0.0.1:7102", peers, `--data=${folder}`, "--insecure"),
    ).toEqual({
      id: 2,
      listen: "127.0.0.1:7102",
      advertise: "127.0.0.1:7102",
      advertiseClient: null,
      join: null,
      bootstrap: true,
      peers: { 1: "127.0.0.1:7101", 2: "127.0.0.1:7102", 3: "127.0.0.1:7103" },
      data: folder,
      clusterId: expect.stringMatching(/^[0-9a-f]{12}$/),
      secretFile: null,
      repair: false,
      http: null,
      etcd: null,
      clientUrls: [],
      heartbeatMs: 60,
      electionMsMin: 600,
      electionMsMax: 1200,
      segmentBytesMax: 67_108_864,
      snapshotEntries: 500_000,
      memoryBytesMax: 2 ** 20 * Math.floor(memoryLimitBytes() / 2 ** 20),
      datagramBytesMax: 60_000,
      isMtuFixed: false,
      logLevel: "info",
    });
  });

  test("is a single-node cluster if --peers is omitted", async () => {
    expect((await check("--id", "node4")).peers).toEqual({ 4: "127.0.0.1:7101" });
  });

  test("uses small datagrams if a peer is on another machine", async () => {
    const config = await check("--id=1", "--peers=1=127.0.0.1:7101,2=10.0.0.2:7101");
    expect(config.datagramBytesMax).toBe(1200);
    expect((await check("--id=1", "--mtu=9000")).datagramBytesMax).toBe(9000);
  });

  posixTest("is printed as shown in docs/reference/node.md", async () => {
    const command = ["node", "--id", "1", "--insecure", "--memory-max", "1GiB", "--check"];
    const { stdout } = await runArgv(rootCommand, [...command, "--data", "/srv/boat/data"]);
    const document = readFileSync(join(import.meta.dir, "../../../docs/reference/node.md"), "utf8");
    expect(document).toContain(`$ rusty-boat ${command.join(" ")}\n${stdout}\`\`\``);
  });

  test("contains the path of the secret file, not the secret", async () => {
    const result = await runArgv(rootCommand, [
      "node",
      "--id=1",
      `--secret-file=${peerFile}`,
      "--check",
    ]);
    expect(result.stdout).toContain(peerFile);
    expect(result.stdout).not.toContain(digits);
  });

  test("is unchanged after being formatted as flags and parsed again", async () => {
    const config: NodeConfig = {
      id: nodeId(2),
      listen: { host: "127.0.0.1", port: 7102 },
      advertise: { host: "db-2", port: 7002 },
      peers: new Map([
        [nodeId(1), { host: "127.0.0.1", port: 7101 }],
        [nodeId(2), { host: "127.0.0.1", port: 7102 }],
      ]),
      advertiseClient: { host: "db.example.org", port: 17102 },
      join: null,
      bootstrap: false,
      dataFolder: folder,
      clusterId: 0xfeed,
      secretFile: peerFile,
      repair: true,
      heartbeatMs: 7,
      electionMsMin: 77,
      segmentBytesMax: 5000,
      snapshotEntries: 77,
      memoryBytesMax: 300 << 20,
      datagramBytesMax: 1300,
      isMtuFixed: true,
      logLevel: "debug",
      http: {
        listen: { host: "127.0.0.1", port: 7100 },
        flags: { http: "127.0.0.1:7100", "http-origin": "https://a.example,https://b.example" },
      },
      etcd: {
        listen: { host: "127.0.0.1", port: 2379 },
        flags: { etcd: "127.0.0.1:2379", "etcd-insecure": true },
      },
      clientUrls: ["http://127.0.0.1:2379"],
    };
    const { peers: addresses, clusterId, ...plain } = config;
    expect(await check(...nodeArguments(config).slice(1))).toEqual({
      ...plain,
      listen: "127.0.0.1:7102",
      http: "127.0.0.1:7100",
      etcd: "127.0.0.1:2379",
      advertise: "db-2:7002",
      advertiseClient: "db.example.org:17102",
      peers: { 1: "127.0.0.1:7101", 2: "127.0.0.1:7102" },
      data: folder,
      dataFolder: undefined,
      electionMsMax: 154,
      clusterId: formatClusterId(clusterId),
    });
    expect(addresses.size).toBe(2);
  });
});

describe("the default cluster ID", () => {
  const address = (port: number) => ({ host: "127.0.0.1", port });
  const one = [nodeId(1), address(7101)] as const;
  const two = [nodeId(2), address(7102)] as const;

  test("does not depend on the order of the peers", () => {
    expect(derivedClusterId(new Map([one, two]))).toBe(derivedClusterId(new Map([two, one])));
  });

  test("depends on the peers and is stable across releases", () => {
    expect(derivedClusterId(new Map([one]))).not.toBe(derivedClusterId(new Map([one, two])));
    // Journals contain the ID, so it must never change. It is the first six bytes of the SHA-256 of
    // "rusty-boat cluster\n1=127.0.0.1:7101".
    expect(formatClusterId(derivedClusterId(new Map([one])))).toBe("af3be60236c6");
  });
});

describe("invalid flags", () => {
  test.each(["10.0.0.4:7101", "[::]:7101"])(
    "a node on %s that is not in --peers is told how to join, and how to start a new cluster",
    async (listen) => {
      const own = ["--id=4", `--listen=${listen}`];
      const initial = "--peers=1=10.0.0.1:7101,2=10.0.0.2:7101";
      const advice = (await runCheck([...own, initial])).stderr.replaceAll("HOST", "10.0.0.4");
      const [, joinFlags] = /existing cluster, replace --peers with (.*?), on this/.exec(advice);
      const [, entry] = /new cluster .*? add (\S+) to --peers/.exec(advice);
      for (const flags of [joinFlags.split(" "), [`${initial},${entry}`]])
        expect(await check(...own, ...flags)).toMatchObject({ advertise: "10.0.0.4:7101" });
    },
  );

  test.each([
    [["--id=0"], "bad-value"],
    [["--id=1", "--listen=nowhere"], "bad-value"],
    [["--id=1", "--listen=127.0.0.1:0"], "bad-value"],
    [["--id=1", "--peers=127.0.0.1:7101"], "bad-value"],
    [["--id=1", "--peers=1=127.0.0.1:7101,1=127.0.0.1:7102"], "bad-value"],
    [["--id=1", "--peers=1=127.0.0.1:7101,2=127.0.0.1:7101"], "duplicate-peer"],
    [["--id=9", peers], "not-a-peer"],
    [["--id=1", "--cluster-id=000000000000"], "bad-value"],
    [["--id=1", "--cluster-id=xyz"], "bad-value"],
    [["--id=1", "--heartbeat=60"], "bad-value"],
    [["--id=1", "--heartbeat=100ms", "--election=999ms"], "election-too-short"],
    [["--id=1", "--heartbeat=1ms"], "bad-value"],
    [["--id=1", "--mtu=500"], "bad-value"],
    [["--id=1", "--mtu=70000"], "bad-value"],
    [["--id=1", "--segment-size=1KiB"], "bad-value"],
    [["--id=1", "--snapshot-every=0"], "bad-value"],
    [["--id=1", "--log-level=loud"], "bad-value"],
    [["--id=1", "--listen=10.0.0.1:7101", "--data=no-such-folder"], "secret-required"],
    [
      ["--id=1", "--listen=10.0.0.1:7101", "--data=no-such-folder", "--insecure"],
      "secret-required",
    ],
    [["--id=1", "--data=no-such-folder"], "secret-required"],
    [["--id=1", `--secret-file=${peerFile}`, "--insecure"], "conflicting-flags"],
    [["--id=4", "--join=10.0.0.1:7101"], "local-address"],
    [["--id=1", "--advertise-client=0.0.0.0:7101"], "local-address"],
    [["--id=4", "--join=10.0.0.1:7101", "--listen=0.0.0.0:7101"], "local-address"],
    [["--id=1", `--secret-file=${clientFile}`], "wrong-secret"],
    [["--id=1", `--secret-file=${join(folder, "other")}`], "bad-secret"],
    [[peers], "missing-flag"],
  ] as const)("%p fails with %s and exit code 2", async (args, code) => {
    expect(await refused(...args)).toMatchObject({ code, exitCode: 2 });
  });

  posixTest("a secret file that every user can read fails with exit code 2", async () => {
    const error = await refused("--id=1", `--secret-file=${join(folder, "exposed")}`);
    expect(error).toMatchObject({ code: "secret-exposed", exitCode: 2 });
  });

  test("a missing secret file is an environment error, with exit code 7", async () => {
    const result = await refused("--id=1", `--secret-file=${join(folder, "missing")}`);
    expect(result).toMatchObject({ code: "secret-unreadable", exitCode: 7 });
  });

  test("a network address is allowed with a secret", async () => {
    const open = ["--id=1", "--listen=10.0.0.1:7101"];
    expect((await check(...open, `--secret-file=${peerFile}`)).secretFile).toBe(peerFile);
  });
});

test("a joining node can listen on all interfaces if it advertises an address to its peers", async () => {
  const flags = [
    "--id=4",
    "--join=db-1:7101",
    "--listen=0.0.0.0:7101",
    `--secret-file=${peerFile}`,
  ];
  expect((await check(...flags, "--advertise=db-4:7101")).advertise).toBe("db-4:7101");
});

describe("secrets", () => {
  test("are parsed in the format in which they are printed, and any other format is rejected", () => {
    const secret = parseSecret(`peer:${digits}`)!;
    expect(secret.bytes).toHaveLength(32);
    expect(formatSecret(secret)).toBe(`peer:${digits}`);
    for (const text of [
      "",
      digits,
      `peer:${digits}0`,
      `peer:${digits.slice(1)}`,
      `root:${digits}`,
    ]) {
      expect(parseSecret(text)).toBeNull();
    }
  });

  test("the cluster secret provides the keys of all roles, but a role key provides only its own", () => {
    const { bytes } = parseSecret(`peer:${digits}`)!;
    const countsOf = (kind: Role) => roles.map((role) => keysOf({ kind, bytes }).of(role).length);
    expect(countsOf("peer")).toEqual([1, 1, 1, 1]);
    expect(countsOf("client")).toEqual([0, 0, 1, 0]);
  });

  test("`cluster client-secret` prints the key for a role", async () => {
    const keys = keysOf(parseSecret(`peer:${digits}`)!);
    for (const role of ["reader", "client", "operator"] as const) {
      const args = ["cluster", "client-secret", `--role=${role}`, `--secret-file=${peerFile}`];
      const { stdout } = await runArgv(rootCommand, args);
      expect(keysOf(parseSecret(stdout)!).of(role)).toEqual(keys.of(role));
    }
  });

  posixTest(
    "can be created with the command that the error suggests, which never overwrites an existing secret",
    async () => {
      const { stderr } = await runCheck(["--id=1", "--data=no-such-folder"]);
      const { suggestions }: { suggestions: string[] } = JSON.parse(stderr).error;
      const script = /create a secret: (.*)/.exec(suggestions.join("\n"))?.[1];
      const cwd = mkdtempSync(join(folder, "suggested-"));
      Bun.spawnSync(["sh", "-c", `umask 022; ${script}`], { cwd });
      expect((await check("--id=1", `--data=${cwd}`)).secretFile).toBe(join(cwd, "secret"));
      const first = readFileSync(join(cwd, "secret"), "utf8");
      Bun.spawnSync(["sh", "-c", `${script}`], { cwd });
      expect(readFileSync(join(cwd, "secret"), "utf8")).toBe(first);
    },
  );

  test("are found in the data folder without a flag", async () => {
    writeFileSync(join(folder, "secret"), `peer:${digits}\n`, { mode: 0o600 });
    const { secretFile } = await check("--id=1", `--data=${folder}`, "--listen=10.0.0.1:7101");
    expect(secretFile).toBe(join(folder, "secret"));
    rmSync(join(folder, "secret"));
  });
});

test.each([
  [{ RUSTY_BOAT_PEERS: "" }, "RUSTY_BOAT_PEERS is empty"],
  [{ RUSTY_BOAT_JOIN: "" }, "RUSTY_BOAT_JOIN is empty"],
  [{ RUSTY_BOAT_PEERS: "", RUSTY_BOAT_JOIN: "127.0.0.1:7102" }, ""],
  [{ RUSTY_BOAT_PEERS: "1=127.0.0.1:7101", RUSTY_BOAT_JOIN: "" }, ""],
])("with %j, an empty variable does not leave a node alone", async (environment, message) => {
  const words = ["node", "--id=1", `--secret-file=${peerFile}`, "--check", "--json"];
  const { stderr } = await runArgv(rootCommand, words, { environment });
  expect(stderr && JSON.parse(stderr).error.message).toBe(message);
});

test.each([
  ["RUSTY_BOAT_BOOTSTRAP", [], true],
  ["RUSTY_BOAT_BOOTSTRAP", ["--bootstrap"], false],
  ["RUSTY_BOAT_BOOTSTRAP", ["--no-bootstrap"], false],
  ["RUSTY_BOAT_BOOTSTRAP", ["--join=127.0.0.1:7102"], false],
  ["RUSTY_BOAT_LEARNER", ["--join=127.0.0.1:7102"], true],
  ["RUSTY_BOAT_LEARNER", ["--join=127.0.0.1:7102", "--learner"], false],
  ["RUSTY_BOAT_LEARNER", [], false],
])("an empty %s with %j is refused if its default would apply", async (name, flags, isRefused) => {
  const words = ["node", "--id=1", `--secret-file=${peerFile}`, "--check", "--json", ...flags];
  const { stderr } = await runArgv(rootCommand, words, { environment: { [name]: "" } });
  expect(stderr && JSON.parse(stderr).error.message).toBe(isRefused ? `${name} is empty` : "");
});
