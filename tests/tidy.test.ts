/**
 * Enforces rules that the type checker cannot: the order of layers, the interface of each part,
 * which code may do I/O, and where each package may be imported.
 */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join, posix } from "node:path";
import manifest from "../package.json";
import * as levels from "../src/machine/feature-level.ts";
import { findFiles } from "./support/harness/find-files.ts";

/** The layers, from lowest to highest. A layer may import only itself and the layers before it. */
const layers = [
  "base",
  "raft",
  "machine",
  "protocol",
  "operations",
  "storage",
  "replica",
  "store",
  "upgrade",
  "client",
  "diagnostics",
  "simulator",
  "platform",
  "connection",
  "backup",
  "library",
  "internal.ts",
  "index.ts",
  "adapters",
  "testing.ts",
  "launcher.ts",
  "node",
  "embedded",
  "embedded.ts",
  "gateway",
  "page",
  "devcluster",
  "cli",
  "main.ts",
];

/** Marks a part that is a collection of definitions or tools, so that any module may be imported. */
const shared = "*";

/**
 * For each part, the modules that other parts may import. Before you add one, check whether a listed
 * module should provide what you need.
 */
const interfaces: Record<string, string> = {
  base: shared,
  raft: `configuration-change leadership-transfer log membership membership-change message quorum
    raft replication roles snapshot state types`,
  machine: shared,
  protocol: `activity admin-messages backup-messages batch channel/handshake channel/x25519
    client-urls datagram encryption entry lost-commits messagepack named-keys peer-messages
    requests round-trip routes schema secure-channels status status-messages stream/packets
    stream/status stream/streams`,
  operations: shared,
  storage: `confirmed-reads copy-detection disaster-recovery disk disk-queue errors file-names
    history-segments install-repaired journal journal-index location-recorder only-member
    open-journal partial-log record record-reader rejection-mark replay salvage scan segment-files
    snapshot`,
  replica: `activity-recorder admission/limits applier counters describe errors fact-keeper
    failover/drain inputs-and-effects machine-definition peer-addresses raft-status
    repair/repairing-replica replaying-replica replica settings snapshots/backlog
    snapshots/cost-policy snapshots/snapshot-file transport`,
  store: `keys/key-table keys/version-layout leases/leases machine recovery-jump snapshot-sections
    store time/clock time/time-blocks`,
  upgrade: `convert convert-store detect-format errors format1-commands format1-files
    format1-journal format1-snapshot format1-store`,
  client: `address-book call client-core denial failure locks/lease-renewals locks/lease-renewer
    locks/lock-client locks/lock-holder locks/lock-queue locks/queue-follower locks/withdrawal
    nodes own-key pages request restore-mark status/format-nodes status/node-status
    stores/known-store stores/store-conflict stores/store-facts stores/store-verdict timing
    watches/watch watches/watch-cursor watches/watches window/backlog window/call-window
    window/guards`,
  diagnostics: `cluster-level diagnosis health-checks held-back-clients limit-warnings metrics
    quorum-problems reports/cluster-activity reports/cluster-clocks reports/cluster-space
    reports/cluster-status reports/store-parts slow-followers slow-leader`,
  simulator: "cluster network server",
  platform: shared,
  connection: `client cluster-observer cluster-search cluster-start cluster-survey connection
    link-activity lock-runner members named-keys node-client pages patience prefix-sizes
    previous-values queue-removal request-result visible-keys watch-stream`,
  backup: `backup backup-file catalog destination difference encryption/errors encryption/key-check
    encryption/key-file encryption/recipients export-format import/import key-copy load location
    restore-point restore/access restore/fit restore/restore s3/check-settings source spool stores
    target unchanged-copies writing/events writing/ownership writing/store-backup`,
  library: `abort boat calls channels/message channels/subscription embedded-node entry errors
    host/host host/outage-guard host/retries key-calls lease monitoring/queue-metrics queue-requests
    queue/job-import queue/job-text queue/queue-admin queue/queue-texts running-calls status target
    tracing transaction warnings`,
  adapters: "",
  node: `backup-folder budgets config convert-files data-folder executable-claim first-start
    folder-lost join link-filter logger lost-log-guard process-host release rescue-advice
    rescue-folders start-node surroundings`,
  embedded: "sharing/folder-client",
  gateway: `access certificates control-action etcd/server gateway-process key-header read-batch
    server`,
  page: "",
  devcluster: "cluster-file cluster-plan control local-cluster node-process supervisor",
  cli: "",
};

/** The entry points that belong to a part, and may therefore import all of its modules. */
const entryPoints: Record<string, string> = {
  "internal.ts": "library",
  "index.ts": "library",
  "embedded.ts": "embedded",
  "main.ts": "cli",
};

/** The folders that may use real time, randomness, files, sockets and promises. */
const impure = layers.slice(layers.indexOf("platform"));
/** The only paths that may import the simulator. Production code must not import it. */
const simulatorUsers = ["simulator/", "testing.ts"];

/** The two sides of the network. They share only the layers up to operations/. */
const clientLayers = ["client", "diagnostics", "connection", "library"];
const serverLayers = ["storage", "replica", "store"];

/**
 * The paths that may import the store's internals, because they run a store or read its files.
 * Other client code may import only the store's operations and encodings.
 */
const storeUsers = [
  "node/",
  "testing.ts",
  "cli/commands/inspect/",
  "cli/commands/cluster/recover.ts",
  "backup/source.ts",
];

/** For each package, the folders that may import it. */
const packages: Record<string, readonly string[]> = {
  preact: ["page"],
  "@preact": ["page"],
  uplot: ["page"],
  consola: ["node", "devcluster", "cli"],
  citty: ["cli", "main.ts"],
  "@noble": ["platform"],
  "@exodus": ["base"],
  protobufjs: ["gateway"],
  msgpackr: ["protocol", "adapters"],
  "socket.io-adapter": ["adapters"],
  aws4fetch: ["backup"],
  "age-encryption": ["backup"],
  croner: ["library"],
  "@opentelemetry": ["adapters"],
  "express-session": ["adapters"],
  "rate-limiter-flexible": ["adapters"],
};
/**
 * Files below the platform layer that may import a runtime module, because they use only its pure
 * functions. Maps each file to that module.
 */
const pureModules: Record<string, string> = {
  "base/bun-crc32.ts": "bun",
  "protocol/channel/x25519.ts": "node:crypto",
  "protocol/encryption.ts": "node:crypto",
};

/**
 * The modules that may have a top-level variable, each with the reason why the variable cannot leak
 * state between two nodes in the same process.
 */
const modulesWithVariables: Record<string, string> = {
  "base/bytes.ts": "the smallest buffer that is freed, which only tests change",
  "cli/signals.ts": "whether the process has caught Ctrl-C",
  "protocol/messagepack.ts": "the position in the body that one synchronous call writes or reads",
  "platform/inherited-descriptors.ts": "the descriptors with which the process was started",
  "platform/libc.ts": "the C library, which is loaded once",
  "operations/queues/queue-keys.ts": "the cached result of a pure function, which is read-only",
  "simulator/disk.ts": "inode numbers, which are only compared for equality",
};

const ambient =
  /\b(Date\.now|new Date|Math\.random|performance\.|setTimeout|setInterval|setImmediate|process\.|Bun\.|console\.|async |await |Promise\b)/;

const root = `${import.meta.dir}/../src`;
const files = findFiles("**/*.{ts,tsx}", root).filter((file) => !file.endsWith(".d.ts"));

const layerOf = (file: string): string => file.split("/")[0]!;
const withoutComments = (text: string): string =>
  text.replaceAll(/\/\*[\s\S]*?\*\//g, "").replaceAll(/\/\/.*$/gm, "");

type Import = { readonly path: string; readonly folder: string | null };

const importsOf = (text: string): Import[] =>
  [...text.matchAll(/(?:(?<!\()\bfrom |\bimport |\bimport\()"([^"]+)"/g)].map(([, path = ""]) => ({
    path,
    folder: /^\.\.\/(?:\.\.\/)*(\w+)\//.exec(path)?.[1] ?? null,
  }));

/** Returns an error message for each import in a file that breaks a rule. */
function importErrors(file: string, text: string): string[] {
  const layer = layerOf(file);
  const errors: string[] = [];
  for (const { path, folder } of importsOf(text)) {
    if (folder !== null && layers.includes(folder)) {
      if (layers.indexOf(folder) > layers.indexOf(layer)) errors.push(`${path} is a higher layer`);
      if (folder === "simulator" && !simulatorUsers.some((user) => file.startsWith(user))) {
        errors.push(`${path}: production code does not import the simulator`);
      }
    }
    if (layer === "platform" && (folder === "client" || folder === "diagnostics"))
      errors.push(`${path}: the platform knows no client`);
    if (clientLayers.includes(layer) && serverLayers.includes(folder ?? ""))
      errors.push(`${path}: a client imports nothing from the server`);
    else if (
      folder === "store" &&
      impure.includes(layer) &&
      !storeUsers.some((user) => file.startsWith(user))
    )
      errors.push(`${path}: a client imports only operations/`);
    if (path.startsWith(".") || path in manifest.imports) continue;
    const isSystem = path === "bun" || path.startsWith("bun:") || path.startsWith("node:");
    if (isSystem && !impure.includes(layer) && pureModules[file] !== path) {
      errors.push(`${path} is not available below platform/`);
    }
    const importers = packages[path.split("/")[0]!];
    if (!isSystem && importers === undefined) errors.push(`${path} is not a dependency`);
    if (importers !== undefined && !importers.includes(layer)) {
      errors.push(`${path} may be imported in ${importers.join(", ")}`);
    }
  }
  return errors;
}

const texts = new Map(files.map((file) => [file, readFileSync(join(root, file), "utf8")]));
const textOf = (file: string): string => texts.get(file)!;

/** Returns `FILE: MATCH` for each file in which the pattern occurs. */
const findMatches = (pattern: RegExp, among: readonly string[], read = textOf): string[] =>
  among.flatMap((file) => {
    const match = pattern.exec(read(file));
    return match === null ? [] : `${file}: ${match[0].trim()}`;
  });

const codeOf = (file: string): string => withoutComments(textOf(file));
const filesIn = (...folders: string[]): string[] =>
  files.filter((file) => folders.includes(layerOf(file)));

test("files import only lower layers, and packages only where they are allowed", () => {
  expect(files.length).toBeGreaterThan(500);
  const errors = files.flatMap((file) =>
    importErrors(file, textOf(file)).map((error) => `${file}: ${error}`),
  );
  expect(errors).toEqual([]);
});

test("code below the platform layer gets time, randomness and files from its caller", () => {
  const pure = files.filter((file) => !impure.includes(layerOf(file)));
  expect(findMatches(ambient, pure, codeOf)).toEqual([]);
});

test("no module has a variable at its top level", () => {
  const checked = files.filter(
    (file) => !(file in modulesWithVariables) && layerOf(file) !== "page",
  );
  expect(findMatches(/^(export )?(let|var) .*/m, checked)).toEqual([]);
});

test("every file starts with a comment that states its purpose", () => {
  expect(files.filter((file) => !/^(#!.*\n)?\/\*\*/.test(textOf(file)))).toEqual([]);
});

test("no file contains TODO markers or suppressed errors", () => {
  expect(findMatches(/TODO|FIXME|XXX|@ts-|biome-ignore/, files)).toEqual([]);
});

test("classes use #private members, and `private` only for constructors", () => {
  expect(findMatches(/^\s*private (?!constructor).*/m, files)).toEqual([]);
});

/**
 * Returns the files in one import cycle, or null if there is no cycle. Type imports and dynamic
 * imports are included.
 */
function findCircle(
  importsByFile: ReadonlyMap<string, readonly string[]>,
): readonly string[] | null {
  const finished = new Set<string>();
  const visit = (file: string, path: readonly string[]): readonly string[] | null => {
    if (path.includes(file)) return path.slice(path.indexOf(file));
    if (finished.has(file)) return null;
    for (const imported of importsByFile.get(file) ?? []) {
      const circle = visit(imported, [...path, file]);
      if (circle !== null) return circle;
    }
    finished.add(file);
    return null;
  };
  return [...importsByFile.keys()].reduce<readonly string[] | null>(
    (found, file) => found ?? visit(file, []),
    null,
  );
}

test("every file belongs to a layer", () => {
  expect(files.filter((file) => !layers.includes(layerOf(file)))).toEqual([]);
});

/** For each file, the source files that it imports. */
const importedFiles = new Map(
  files.map((file) => [
    file,
    importsOf(textOf(file))
      .filter(({ path }) => path.startsWith("."))
      .map(({ path }) => posix.join(posix.dirname(file), path)),
  ]),
);
const importedBy = (file: string): string[] => importedFiles.get(file)!;

/** Returns the modules in a folder that the files import, sorted and without their extensions. */
const modulesImported = (folder: string, importers: readonly string[]): string[] =>
  [...new Set(importers.flatMap(importedBy))]
    .filter((file) => file.startsWith(`${folder}/`))
    .map((file) => file.slice(folder.length + 1).replace(/\.tsx?$/, ""))
    .sort();

test("other parts import exactly the modules of a part's interface", () => {
  expect(Object.keys(interfaces)).toEqual(layers.filter((layer) => !layer.endsWith(".ts")));
  for (const [part, listed] of Object.entries(interfaces)) {
    if (listed === shared) continue;
    const others = files.filter((file) => (entryPoints[file] ?? layerOf(file)) !== part);
    const modules = listed.match(/\S+/g) ?? [];
    expect(modulesImported(part, others), `the interface of ${part}/`).toEqual(modules.sort());
  }
});

test("the command line and the web UI manage queues through `QueueAdmin`", () => {
  expect(modulesImported("library/queue", filesIn("cli", "page"))).toEqual([
    "job-text",
    "queue-admin",
    "queue-texts",
  ]);
});

test("few files outside the queue's folders know the layout of its keys", () => {
  const importers = files
    .filter((file) => !/^(operations\/queues|store\/queues|library\/queue)\//.test(file))
    .filter((file) => importedBy(file).includes("operations/queues/queue-keys.ts"));
  expect(importers.length, importers.join(", ")).toBeLessThanOrEqual(16);
  expect(importers.filter((file) => layerOf(file) === "backup")).toEqual(["backup/job-keys.ts"]);
});

/** Matches the prefix of a lock, an election or a semaphore, but not the routes of etcd's lock API. */
const lockPrefix = /["`](lock|elect|semaphore)\/(?!(un)?lock")|lock\|elect/;

test("only operations/lock-keys.ts spells out the keys of locks", () => {
  for (const code of ['"elect/"', "`lock/a`", "/^(lock|elect|semaphore)/"])
    expect(code).toMatch(lockPrefix);
  const others = files.filter((file) => file !== "operations/lock-keys.ts");
  expect(findMatches(lockPrefix, others, codeOf)).toEqual([]);
});

test("there are no circular imports", () => {
  expect(findCircle(importedFiles)).toBeNull();
});

test("node code does not use signals, exit codes or child processes", () => {
  const pattern = /process\.(on|exit|kill)|spawn|child-process/;
  expect(findMatches(pattern, filesIn("node", "embedded"), codeOf)).toEqual([]);
});

test("the library and the client do not use operating system processes or signals", () => {
  const pattern = /\bSIG[A-Z]|process\.(on|exit|kill|pid)|spawn|child.process|onExit/;
  expect(findMatches(pattern, filesIn("library", "client", "diagnostics"), codeOf)).toEqual([]);
});

/**
 * Matches code that checks whether a stream exists. Only protocol/routes.ts chooses between a
 * stream and a datagram, and other code must rely on the properties of a `Route`.
 */
const asksForStream = /streamTo(\?\.)?\(|\bstream [!=]==|stream\/streams\.ts|\bstreamedAt/i;

test("Raft, the store and the client never check whether a stream exists", () => {
  for (const file of filesIn("raft", "store", "client", "diagnostics")) {
    const text = codeOf(file);
    // The one exception is the statement in which the client's transport connects its `Routes` to
    // the socket.
    const wiring = file === "client/transport.ts" ? /new Routes\(\{[\s\S]*?\n {4}\}\);/ : "";
    expect(text.replace(wiring, ""), file).not.toMatch(asksForStream);
  }
});

const lowNames = Object.entries(levels).flatMap(([name, level]) =>
  typeof level === "number" && level < levels.floorLevel ? name : [],
);
const lowNumber = `[1-${levels.floorLevel - 1}]\\b`;

/** Matches code that names a feature level below the floor, or the limits of such a level. */
const namesLowLevel = new RegExp(
  [
    `\\b(${lowNames.join("|")})\\w*`,
    `featureLevel\\(${lowNumber}`,
    `[lL]evel(Min|Max)? *([<>]=?|[!=]==|\\?\\?|[:=])? *${lowNumber}`,
  ].join("|"),
);

test("the client's folders name no feature level below the floor", () => {
  const clientFiles = [
    ...filesIn("client", "connection", "library", "adapters", "backup", "gateway", "page"),
    ...files.filter((file) => file.startsWith("cli/commands/client/")),
  ];
  // A status is also read from nodes that do not serve, and those can be at any level.
  const checked = clientFiles.filter((file) => file !== "client/status/node-status.ts");
  expect(findMatches(namesLowLevel, checked, codeOf)).toEqual([]);
});

test("the rules in this file detect sample violations", () => {
  for (const code of [
    "level < timeLevel",
    "featureLevel(2)",
    "node.level >= 5",
    "needsLevel3(keys)",
  ])
    expect(code).toMatch(namesLowLevel);
  expect("level < featureLevel(10) || level === 10").not.toMatch(namesLowLevel);
  expect("if (transport.streamTo(node) !== null) send();").toMatch(asksForStream);
  expect(
    findCircle(
      new Map([
        ["a", ["b"]],
        ["b", ["c"]],
        ["c", ["b"]],
      ]),
    ),
  ).toEqual(["b", "c"]);
  expect(
    importErrors("replica/replica.ts", 'import type { x } from "../store/store.ts";'),
  ).toHaveLength(1);
  expect(importErrors("raft/log.ts", 'import { x } from "../store/store.ts";')).toHaveLength(1);
  expect(importErrors("store/store.ts", 'import { x } from "node:fs";')).toHaveLength(1);
  expect(importErrors("cli/run.ts", 'import { x } from "../simulator/clock.ts";')).toHaveLength(1);
  expect(importErrors("raft/log.ts", 'import { pack } from "msgpackr/pack";')).toHaveLength(1);
  expect(importErrors("cli/run.ts", 'import chalk from "chalk";')).toHaveLength(1);
  expect(importErrors("library/boat.ts", 'import { x } from "../store/store.ts";')).toHaveLength(1);
  expect(importErrors("cli/run.ts", 'import { x } from "../store/store.ts";')).toHaveLength(1);
  for (const file of ["client/a.ts", "diagnostics/a.ts", "connection/a.ts", "library/a.ts"])
    for (const folder of ["storage", "replica", "store"])
      expect(importErrors(file, `import type { x } from "../${folder}/a.ts";`)).toHaveLength(1);
  expect(importErrors("platform/disk.ts", 'import { x } from "../client/nodes.ts";')).toHaveLength(
    1,
  );
  expect(withoutComments("// await\nconst x = 1;")).not.toMatch(ambient);
  expect("const now = Date.now();").toMatch(ambient);
});

/**
 * harness/preload.ts sets one generous timeout for all tests. A shorter timeout would cause
 * failures on a busy machine.
 */
test("no test or hook sets its own timeout", async () => {
  const limit =
    /^\s*\}, ?[\d_]+\);|^(before|after)(All|Each)\(.*, ?[\d_]+\);|^setDefaultTimeout\(/m;
  const limited: string[] = [];
  for (const file of findFiles("**/*.test.ts", import.meta.dir)) {
    const text = await Bun.file(`${import.meta.dir}/${file}`).text();
    if (limit.test(text) && file !== "tidy.test.ts") limited.push(file);
  }
  expect(limited).toEqual([]);
});

/**
 * Matches `...{ a, b }` and `const [a, b] = [x, y]`, which serve no purpose other than saving
 * lines.
 */
const packedCode = /\.\.\.\{|\b(const|let) \[[^\]]*\] = \[(?![^;]*\.\.\.)[^;]*\]( as const)?;/;

test("fields and variables are not packed onto one line with a spread or destructuring", () => {
  expect("const [a, b] = [x, y];").toMatch(packedCode);
  expect("return { ...{ a, b }, c };").toMatch(packedCode);
  expect(findMatches(packedCode, files, codeOf)).toEqual([]);
});
