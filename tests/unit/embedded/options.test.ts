/**
 * Tests which `open` options are rejected, and which node configuration the valid options produce.
 */

import { afterAll, afterEach, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DamagedBackupError } from "../../../src/backup/backup-file.ts";
import { formatAddress } from "../../../src/base/address.ts";
import { datagramBytesDefault } from "../../../src/base/network.ts";
import { backupCommand } from "../../../src/cli/commands/cluster/backup.ts";
import { restoreCommand } from "../../../src/cli/commands/cluster/restore.ts";
import { nodeCommand } from "../../../src/cli/commands/node.ts";
import { resolveCluster } from "../../../src/connection/cluster-search.ts";
import { defaultMemory, defaultMemoryBytes, toNodeConfig } from "../../../src/embedded/config.ts";
import { toBoatError, withOptionNames } from "../../../src/embedded/errors.ts";
import { type OpenOptions, resolveLocation, toSettings } from "../../../src/embedded/options.ts";
import { replyError } from "../../../src/library/errors.ts";
import { budgetsFor } from "../../../src/node/budgets.ts";
import { derivedClusterId, nodeLimits } from "../../../src/node/config.ts";
import { listenError } from "../../../src/platform/listen-error.ts";
import * as hosts from "../../../src/platform/resolve-host.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { copiedJournalError } from "../../../src/storage/errors.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-options-"));
afterAll(() => rmSync(folder, { recursive: true }));
afterEach(restoreStubs);
const secretFile = join(folder, "key");
ensureSecretFile(secretFile);

const configOf = (options: object) =>
  toNodeConfig(toSettings({ data: folder, ...options } as OpenOptions, "open"), "open");

const peers = "1=a:7101,2=10.0.0.2:7102,3=localhost:7103";
const joins = { id: 4, join: "a:1", listen: "10.0.0.4:1", secretFile };

test.each([
  [{ data: undefined }, "`data` must be a path"],
  [{ data: " " }, "`data` must be a path"],
  [{ nodes: "a:1" }, "`nodes` is unknown"],
  [{ id: "2" }, "`id` must be an integer"],
  [{ id: 0 }, "`id` must be an integer"],
  [{ id: () => 2 }, "`id` must be an integer"],
  [{ id: 1, peers: "a:7101" }, "`peers` must be"],
  [{ ...joins, join: [] }, "`join` must be"],
  [{ ...joins, join: [7101] }, "`join` must be"],
  [{ listen: 7101 }, "`listen` must be"],
  [{ memoryBytes: 512 }, "`memoryBytes` must be"],
  [{ timeoutMs: Number.NaN }, "`timeoutMs` must be"],
  [{ signal: null }, "`signal` must be"],
  [{ log: "info" }, "`log` must be a function"],
  [{ peers, secretFile }, "`peers` needs `id`"],
  [{ ...joins, peers }, "`peers` and `join` are mutually exclusive"],
  [{ id: 4, join: "a:1", secretFile }, "`join` needs this node's address: pass `"],
  [{ ...joins, replaces: 4 }, "`replaces` must differ"],
  [{ learner: true }, "`learner` needs `join`"],
  [{ id: 4, peers, secretFile }, "does not contain node 4"],
  [{ id: 3, peers }, "needs `secretFile`"],
  [{ id: 2, peers, insecure: true }, "needs a secret to listen"],
  [{ listen: "0.0.0.0:7101", secretFile }, "pass its address as `advertise`"],
  [{ secretFile: join(folder, "missing") }, "cannot be read"],
  [{ electionMs: 100 }, "too short"],
])("invalid options are rejected with an explanation (case %#)", (options, message) => {
  expect(() => configOf(options)).toThrow(message);
});

test.each([
  [{}, "127.0.0.1:0"],
  [{ id: 1, peers, secretFile }, "[::]:7101"],
  [{ id: 2, peers, secretFile }, "10.0.0.2:7102"],
  [{ id: 3, peers, insecure: true }, "127.0.0.1:7103"],
  [{ id: 2, peers, secretFile, listen: "[::]:9" }, "[::]:9"],
  ...["a", "1a", "a1"].map((host) => [{ advertise: `${host}:7101`, secretFile }, "[::]:7101"]),
  [{ advertise: "[fd00::1]:7101", secretFile }, "[fd00::1]:7101"],
  [{ id: 2, peers, secretFile, advertise: "10.0.0.9:1" }, "10.0.0.9:1"],
])("the node's listen address is derived from the options (case %#)", (options, address) => {
  expect(formatAddress(configOf(options).listen)).toBe(address);
});

test("without `id`, the node ID is taken from the folder's files", () => {
  const data = join(folder, "ids");
  mkdirSync(data);
  writeFileSync(join(data, "node2.log"), "");
  expect(configOf({ data }).id).toBe(2);
  writeFileSync(join(data, "node3.log"), "");
  expect(() => configOf({ data })).toThrow("contains nodes 2, 3");
});

test("by default, a node uses a quarter of the memory, but at least 128 MiB", () => {
  expect([256, 1024, 8192].map((mib) => defaultMemoryBytes(mib * 2 ** 20) / 2 ** 20)).toEqual([
    128, 256, 2048,
  ]);
});

test.each([
  [8192, 8192, 2048, []],
  [8192, 4096, 1024, [2048]],
  [8192, 2048, 512, [2048]],
  [8192, 1024, 256, [1024, 2048]],
  [8192, 256.5, 128, [256, 2048]],
  [8192, 100, 128, [2048]],
  [256, 100, 128, []],
])(
  "with %d MiB and a hidden parent's limit of %d MiB, a node uses %d MiB, and falls back to %j",
  (visible, limit, used, fallbacks) => {
    const mib = 2 ** 20;
    expect(defaultMemory(visible * mib, limit * mib)).toEqual({
      memoryBytesMax: used * mib,
      memoryFallbackBytes: fallbacks.map((size) => size * mib),
    });
  },
);

test("messages that an embedded node can produce mention a CLI flag only as part of a command", async () => {
  const root = join(import.meta.dir, "../../../src");
  const folders = "node,storage,replica,platform,store,backup,upgrade,embedded,connection,protocol";
  // Matches flags that only the executable has, and strings that are not messages.
  const unreachable =
    /\| rusty-boat client --|--advertise-client|--skip-(leased|existing)|--format |node --http|expose-gc|--no-\$|--external|--ignore-signal|--accept-copied-data"/;
  const bare: string[] = [];
  for (const file of new Bun.Glob(`{${folders}}/**/*.ts`).scanSync(root)) {
    if (file === join("embedded", "errors.ts")) continue;
    // Only `client import` runs this code.
    if (file.startsWith(join("backup", "import"))) continue;
    const source = await Bun.file(join(root, file)).text();
    for (const line of source.replaceAll("commandLine:\n", "commandLine:").split("\n")) {
      if (/^\s*(\/?\*|\/\/)|\b(command|commandLine|flags):/.test(line)) continue;
      for (const [, quoted, template] of line.matchAll(/"([^"]*)"|`((?:\\`|[^`])*)`/g)) {
        // Quotes in an interpolation belong to the code. In a message, they would mark a user's text.
        const text = (quoted ?? template!)
          .replaceAll("\\`", "`")
          .replaceAll(/\$\{[^}]*\}/g, (code) => code.replaceAll('"', " "));
        const outside = withOptionNames(text).replaceAll(/`[^`]*`/g, "");
        if (/(^|[ (])--[a-z]/.test(outside) && !unreachable.test(text))
          bare.push(`${file}: ${text}`);
      }
    }
  }
  expect(bare).toEqual([]);
});

test("a store-full error names the `memoryBytes` option, and restore advice names the command that has the flag", () => {
  const { message } = replyError({ kind: "store-full", resource: "memory", quotaBytes: 1 << 25 });
  expect([message.includes("`memoryBytes`"), message.includes("--")]).toEqual([true, false]);
  const located = replyError({
    kind: "store-full",
    resource: "disk",
    quotaBytes: 1,
    clusterFlags: ["--data /a"],
  });
  expect(located.message).toContain(
    "`rusty-boat cluster doctor --data /a` shows which node that is",
  );
  expect(withOptionNames("restore some keys with --prefix")).toBe(
    "restore some keys with `rusty-boat cluster restore --prefix`",
  );
});

test("in a 512 MiB container, a node uses 128 MiB and has a quota of at least 32 MiB", () => {
  const config = configOf({ memoryBytes: defaultMemoryBytes(512 * 2 ** 20) });
  const machine = { ...config, memoryBytes: config.memoryBytesMax, diskBytes: Infinity };
  expect(machine.memoryBytes).toBe(128 * 2 ** 20);
  expect(budgetsFor(machine).storeBytes).toBeGreaterThanOrEqual(32 * 2 ** 20);
});

test("flags in error messages are replaced with option names, but paths are left unchanged", () => {
  expect(
    withOptionNames("--peers is wrong in /a/--data: pass --cluster-id 0a or --data FOLDER"),
  ).toBe("`peers` is wrong in /a/--data: pass `clusterId` 0a or `data`");
});

function refusalOf(options: object): string {
  try {
    return `accepted for node ${configOf(options).id}`;
  } catch (error) {
    const { code, message, reason } = error.details ?? error;
    return `${code}, ${message}${reason === undefined ? "" : `: ${reason}`}`;
  }
}

const anId = "an integer from 1 to 65535";

test.each([
  ["id", 1.5, `${anId}, not 1.5`],
  ["id", () => 1, `${anId}, not a function`],
  ["listen", `peer:${"ab".repeat(32)}`, '"host:port", not "peer:<hidden>"'],
  ["replaces", 65_536, anId],
  ["advertise", "a", '"host:port"'],
  ["join", "a:1,b", '"host:port", or several of them'],
  ["join", ["a:1", ["b:1"]], '"host:port", or several of them'],
  ["peers", "a:1", '"1=host:port,2=host:port,…" with distinct ids, for at most 31 nodes'],
  ["clusterId", 123456789012, "12 hex digits"],
  ["learner", 1, "true or false"],
  ["insecure", "yes", "true or false"],
  ["repair", {}, "true or false"],
  ["shared", 0, "true or false, not 0"],
  ["restoreIfEmpty", 0, "true or false"],
  ["clusterId", "xyz", "12 hex digits"],
  ["secretFile", "a\0", "a path"],
  ["backup", "ftp://a", "a folder or s3://BUCKET/PREFIX"],
  ["backup", "", "a folder or s3://BUCKET/PREFIX"],
  ["backupIntervalMs", 999, "a number from 1000 to 3600000"],
  ["backupIntervalMs", 3_600_001, "a number from 1000 to 3600000"],
  ["backupKeepMs", 999, "a number of at least 1000"],
  ["backupKeepMs", "1000", "a number of at least 1000"],
  ["timeoutMs", "1", "a number"],
  ["signal", {}, "an AbortSignal"],
  ["onFailure", 1, "a function"],
  ["memoryBytes", 2 ** 27 - 1, "an integer from 134217728 to "],
  ["memoryBytes", 2 ** 27 + 0.5, "an integer from 134217728 to "],
  ["heartbeatMs", 2 ** 40, "an integer from "],
  ["electionMs", "1000", "an integer from "],
])("`%s` rejects %j because it must be %s", (name, value, rule) => {
  expect(refusalOf({ [name]: value })).toStartWith(
    `invalid-argument, open: \`${name}\` must be ${rule}`,
  );
});

test.each([
  [{ x: 1 }, "`x` is unknown; the options must be"],
  [{ restoreIfEmpty: true }, "`restoreIfEmpty` needs `backup`"],
  [{ backupIntervalMs: 1000 }, "`backupIntervalMs` needs `backup`"],
  [{ backupKeepMs: 1000 }, "`backupKeepMs` needs `backup`"],
  [{ ...joins, learner: true, replaces: 1 }, "`learner` and `replaces` are mutually exclusive"],
  [{ insecure: true, secretFile }, "`insecure` and `secretFile` are mutually exclusive"],
  [{ ...joins, id: undefined }, "`join` needs `id`"],
  [{ replaces: 1 }, "`replaces` needs `join`"],
])("an invalid combination of options fails with invalid-argument (case %#)", (options, rule) => {
  expect(refusalOf(options)).toStartWith(`invalid-argument, open: ${rule}`);
});

test("the options are passed on to the node's configuration", () => {
  const tuning = { heartbeatMs: 70, electionMs: 900, memoryBytes: 2 ** 27 };
  const learner = { ...joins, join: ["a:1, b:2", "c:3"], learner: true, repair: true, ...tuning };
  expect(configOf({ ...learner, clusterId: "00000000000a" })).toMatchObject({
    join: {
      addresses: [{ host: "a" }, { host: "b" }, { host: "c" }],
      as: "learner",
      replaces: null,
    },
    clusterId: 10,
    repair: true,
    heartbeatMs: 70,
    electionMsMin: 900,
    memoryBytesMax: 2 ** 27,
    isEmbedded: true,
    isMtuFixed: false,
  });
  const replacing = { id: 4, join: "a:1", secretFile, advertise: "10.0.0.4:1", replaces: 2 };
  expect(configOf({ ...replacing, learner: false })).toMatchObject({
    join: { as: "voter", replaces: 2 },
    clusterId: 0,
    repair: false,
  });
  expect(["s3://b/p", "b"].map(resolveLocation)).toEqual(["s3://b/p", join(process.cwd(), "b")]);
});

/** Returns the names of all `open` options, parsed from the error message for an unknown option. */
function optionNames(): string[] {
  try {
    return configOf({ unknown: 1 }) && [];
  } catch ({ message }) {
    return message.split("these fields: ")[1].split(", ");
  }
}

test("in advice, a flag of the `node` command is replaced with the equivalent `open` option", () => {
  const wordsOf = (name: string) => name.split(/-|(?=[A-Z])/).map((word) => word.toLowerCase());
  const flags = ["data", ...Object.keys(nodeCommand.args)];
  const named = flags.flatMap((flag) => {
    const [, option] = /^pass `(\w+)`\.$/.exec(withOptionNames(`pass --${flag} HOST:PORT.`)) ?? [];
    if (option !== undefined) expect(wordsOf(option)[0]).toBe(wordsOf(flag)[0]);
    return option ?? [];
  });
  const options = optionNames();
  expect(options).toEqual(expect.arrayContaining(named));
  // These two flags never appear in a message that an application can see.
  for (const flag of flags.filter((name) => !["learner", "insecure"].includes(name)))
    if (
      options.some(
        (option) => option.replace(/(Ms|Bytes)$/, "").toLowerCase() === flag.replace(/-max$|-/, ""),
      )
    )
      expect(withOptionNames(`--${flag}`)).not.toContain("--");
  expect(withOptionNames("raise --keep")).toBe("raise `backupKeepMs`");
});

test.each(["at", "prefix", "overwrite", "store", "follow"])(
  "advice about --%s, which has no equivalent `open` option, names a command that has the flag",
  (flag) => {
    const advice = withOptionNames(`(--${flag})`);
    const [, name] = new RegExp(`^\\(\`rusty-boat cluster (\\w+) --${flag}\`\\)$`).exec(advice);
    expect({ restore: restoreCommand, backup: backupCommand }[name].args).toHaveProperty(flag);
  },
);

test("commands in backticks and text that only resembles a flag are left unchanged", () => {
  const text = "--constructor a--id `x --id`";
  expect(withOptionNames(text)).toBe(text);
});

// These errors are created by the production code, so the test fails if a message is reworded.
test.each([
  ["call acceptCopiedData() once", () => copiedJournalError({ folder, node: 1 }, null)],
  [
    "choose another port: `listen`",
    () => listenError({ host: "a", port: 1 }, { code: "EADDRINUSE" }),
  ],
  [
    "check the host names in `peers` or `join`\n  - use IP addresses",
    () => {
      stub(hosts, "resolveAddress", async () => null);
      const nodes = [{ id: 1, address: { host: "a", port: 1 } }];
      return resolveCluster({ nodes, gateways: [] }).catch((error) => error);
    },
  ],
])("an application is advised to %j, without any CLI flags", async (advice, create) => {
  const { message } = toBoatError({ kind: "operator", details: (await create()).details }, folder);
  expect(`${message}\n`).toContain(`${advice}\n`);
  // Flags may appear only inside suggested commands.
  expect(message.replaceAll(/rusty-boat cluster .*/g, "")).not.toContain("--");
});

test("the advice for a damaged backup has a whole command that restores into the open folder", () => {
  const { details } = new DamagedBackupError("a file is missing", "why");
  expect(toBoatError({ kind: "operator", details }, "/d").message).toContain(
    "`rusty-boat cluster restore TARGET --at REVISION --data /d` while it is open",
  );
});

test("if advice has separate CLI and embedded versions, an application gets the embedded version", () => {
  const suggestions = [{ commandLine: "pass --fast", embedded: "call `open` again" }];
  const details = { code: "damaged", message: "cannot start", reason: "why", suggestions };
  expect(toBoatError({ kind: "operator", details }, "/d").message).toBe(
    "cannot start: why\n  - call `open` again",
  );
});

test("a node's suggestions are translated into calls and commands that an application can use", () => {
  const suggestions = [
    "pass --id",
    { command: "cluster down" },
    { command: "cluster replace 2" },
    { purpose: "to go on", command: "cluster restart 2" },
    {
      purpose: "to check --data",
      command: "inspect",
      dataFiles: ["node1.log"],
      options: { json: true },
    },
    { command: "cluster restore", args: ["b"] },
    { command: "cluster status", options: { data: "other" } },
  ];
  const details = { code: "damaged", message: "cannot start", reason: "see --repair", suggestions };
  const { message, code, applied } = toBoatError({ kind: "operator", details }, "/d");
  expect([code, applied, ...message.split("\n")]).toEqual([
    "damaged",
    "no",
    "cannot start: see `repair`",
    "  - pass `id`",
    "  - open an empty folder with a new `id`, `join`, and this node's id as `replaces`",
    "  - to go on: call `open` again",
    "  - to check `data`: rusty-boat inspect /d/node1.log --json",
    "  - rusty-boat cluster restore b --data /d",
    "  - rusty-boat cluster status --data other",
  ]);
  expect(toBoatError({ kind: "bug", message: "m", stack: "s" }, "/d")).toMatchObject({
    message: "m",
    code: "node-failed",
    applied: "no",
    cause: { message: "m", stack: "s" },
  });
});

test("listening on a port requires a secret and a reachable address, and `insecure` is rejected if the folder contains a secret", () => {
  expect(refusalOf({ listen: "127.0.0.1:1" })).toStartWith("secret-required, ");
  expect(refusalOf({ listen: "0.0.0.0:1", secretFile })).toStartWith("local-address, ");
  const data = join(folder, "with-secret");
  mkdirSync(data);
  ensureSecretFile(join(data, "secret"));
  expect(refusalOf({ data, insecure: true })).toEndWith(
    `\`insecure\` cannot be used with ${join(data, "secret")}`,
  );
});

test("the cluster ID is derived from `peers`, and any remote address lowers the maximum datagram size", () => {
  const config = configOf({ id: 3, peers, secretFile, electionMs: nodeLimits.electionMsMax });
  expect([config.clusterId, config.join]).toEqual([derivedClusterId(config.peers), null]);
  const { loopback, network } = datagramBytesDefault;
  const all = [configOf({}), config, configOf(joins)];
  expect(all.map(({ datagramBytesMax }) => datagramBytesMax)).toEqual([loopback, network, network]);
});

test("the settings sent to the thread contain absolute paths and only cloneable values", async () => {
  const options = {
    data: "d",
    secretFile: "k",
    id: () => 1,
    join: ["a", () => 1],
    backup: "b",
    backupKeepMs: 1000,
  };
  const [data, secretFile] = ["d", "k"].map((name) => join(process.cwd(), name));
  expect(toSettings(options, "open")).toEqual({
    data,
    secretFile,
    id: { description: "a function" },
    join: ["a", null],
  });
  await expect(Promise.try(toSettings, {}, "open")).rejects.toMatchObject({ applied: "no" });
});
