/** The options of `open`: what is refused, and which node they describe. */
import { afterAll, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { formatAddress } from "../../../src/base/address.ts";
import { defaultMemoryBytes, toNodeConfig } from "../../../src/embedded/config.ts";
import { withOptionNames } from "../../../src/embedded/errors.ts";
import { type OpenOptions, toSettings } from "../../../src/embedded/options.ts";
import { replyError } from "../../../src/library/errors.ts";
import { budgetsFor } from "../../../src/node/budgets.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-options-"));
afterAll(() => rmSync(folder, { recursive: true }));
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
  [{ ...joins, peers }, "`peers` and `join` exclude each other"],
  [{ ...joins, listen: undefined }, "`join` needs the address of this node"],
  [{ ...joins, replaces: 4 }, "`replaces` must differ"],
  [{ learner: true }, "`learner` needs `join`"],
  [{ id: 4, peers, secretFile }, "does not contain node 4"],
  [{ id: 3, peers }, "needs `secretFile`"],
  [{ id: 2, peers, insecure: true }, "needs a secret to listen"],
  [{ listen: "0.0.0.0:7101", secretFile }, "pass its address as `advertise`"],
  [{ secretFile: join(folder, "missing") }, "cannot be read"],
  [{ electionMs: 100 }, "too short"],
])("%j is refused", (options, message) => {
  expect(() => configOf(options)).toThrow(message);
});

test.each([
  [{}, "127.0.0.1:0"],
  [{ id: 1, peers, secretFile }, "[::]:7101"],
  [{ id: 2, peers, secretFile }, "10.0.0.2:7102"],
  [{ id: 3, peers, insecure: true }, "127.0.0.1:7103"],
  [{ id: 2, peers, secretFile, listen: "[::]:9" }, "[::]:9"],
  [{ advertise: "a:7101", secretFile }, "[::]:7101"],
])("with %j, the node binds to %s", (options, address) => {
  expect(formatAddress(configOf(options).listen)).toBe(address);
});

test("without `id`, the node is that of the folder", () => {
  const data = join(folder, "ids");
  mkdirSync(data);
  writeFileSync(join(data, "node2.log"), "");
  expect(configOf({ data }).id).toBe(2);
  writeFileSync(join(data, "node3.log"), "");
  expect(() => configOf({ data })).toThrow("has the nodes 2, 3");
});

test("a node leaves three quarters of the memory to its application", () => {
  expect([256, 1024, 8192].map((mib) => defaultMemoryBytes(mib * 2 ** 20) / 2 ** 20)).toEqual([
    128, 256, 2048,
  ]);
});

test("no text of the code that an embedded node runs keeps a flag without its command", async () => {
  const root = join(import.meta.dir, "../../../src");
  const folders = "node,storage,replica,platform,store,backup,upgrade,embedded,connection,protocol";
  // Flags that only the executable has, and what is no message.
  const unreachable =
    /--advertise-client|node --http|expose-gc|--no-\$|--external|--accept-copied-data"/;
  const bare: string[] = [];
  for (const file of new Bun.Glob(`{${folders}}/**/*.ts`).scanSync(root)) {
    if (file === join("embedded", "errors.ts")) continue;
    for (const line of (await Bun.file(join(root, file)).text()).split("\n")) {
      if (/^\s*(\/?\*|\/\/)|\b(command|flags):/.test(line)) continue;
      for (const [, quoted, template] of line.matchAll(/"([^"]*)"|`((?:\\`|[^`])*)`/g)) {
        const text = (quoted ?? template!).replaceAll("\\`", "`");
        const outside = withOptionNames(text).replaceAll(/`[^`]*`/g, "");
        if (/(^|[ (])--[a-z]/.test(outside) && !unreachable.test(text))
          bare.push(`${file}: ${text}`);
      }
    }
  }
  expect(bare).toEqual([]);
});

test("a full store names the option, and a restore the command that has the flag", () => {
  const { message } = replyError({ kind: "store-full", resource: "memory", quotaBytes: 1 << 25 });
  expect([message.includes("`memoryBytes`"), message.includes("--")]).toEqual([true, false]);
  expect(withOptionNames("give the nodes more memory, or restore a part with --prefix")).toBe(
    "raise `memoryBytes`, or restore a part with `rusty-boat cluster restore --prefix`",
  );
});

test("in a container of 512 MiB, a node takes 128 MiB, and has a quota of at least 32 MiB", () => {
  const config = configOf({ memoryBytes: defaultMemoryBytes(512 * 2 ** 20) });
  const machine = { ...config, memoryBytes: config.memoryBytesMax, diskBytes: Infinity };
  expect(machine.memoryBytes).toBe(128 * 2 ** 20);
  expect(budgetsFor(machine).storeBytes).toBeGreaterThanOrEqual(32 * 2 ** 20);
});

test("errors name options instead of flags, and leave paths alone", () => {
  expect(
    withOptionNames("--peers is wrong in /a/--data: pass --cluster-id 0a or --data FOLDER"),
  ).toBe("`peers` is wrong in /a/--data: pass `clusterId` 0a or `data`");
});
