/** Rules that the type checker cannot check: layers, purity, where a package may be imported. */
import { describe, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { Glob } from "bun";
import manifest from "../package.json";

/** A folder imports itself and the folders before it. */
const layers = [
  "base",
  "raft",
  "machine",
  "protocol",
  "storage",
  "replica",
  "store",
  "upgrade",
  "client",
  "simulator",
  "platform",
  "connection",
  "backup",
  "library",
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
/** The folders that may use real time, randomness, files, sockets and promises. */
const impure = layers.slice(layers.indexOf("platform"));
/** Production code does not import the simulator. */
const simulatorUsers = ["simulator/", "testing.ts"];

/** These run a store, or read its files. Other clients know only its operations and encodings. */
const storeUsers = [
  "node/",
  "testing.ts",
  "cli/commands/inspect/",
  "cli/commands/cluster/recover.ts",
  "backup/source.ts",
  "gateway/etcd/first-level.ts",
];

/** The folders that may import a package. */
const packages: Record<string, readonly string[]> = {
  preact: ["page"],
  "@preact": ["page"],
  uplot: ["page"],
  consola: ["node", "devcluster", "cli"],
  citty: ["cli", "main.ts"],
  "@noble": ["platform"],
  protobufjs: ["gateway"],
  msgpackr: ["protocol"],
  aws4fetch: ["backup"],
  croner: ["library"],
  "@opentelemetry": ["adapters"],
};
/** Pure functions of the runtime's library, and the one file that may import each. */
const pureModules: Record<string, string> = {
  "base/bun-crc32.ts": "bun",
  "protocol/encryption.ts": "node:crypto",
};

/** The modules that have a variable, and why it cannot connect two nodes of one process. */
const modulesWithVariables: Record<string, string> = {
  "protocol/messagepack.ts": "the position in the body that one synchronous call writes or reads",
  "platform/libc.ts": "the C library, which is loaded once",
  "simulator/disk.ts": "inode numbers, which are only compared for equality",
};

const ambient =
  /\b(Date\.now|new Date|Math\.random|performance\.|setTimeout|setInterval|setImmediate|process\.|Bun\.|console\.|async |await |Promise\b)/;

const root = `${import.meta.dir}/../src`;
const files = [...new Glob("**/*.{ts,tsx}").scanSync(root)].filter(
  (file) => !file.endsWith(".d.ts"),
);

const layerOf = (file: string): string => file.split("/")[0]!;
const withoutComments = (text: string): string =>
  text.replaceAll(/\/\*[\s\S]*?\*\//g, "").replaceAll(/\/\/.*$/gm, "");

type Import = { readonly path: string; readonly folder: string | null };

const importsOf = (text: string): Import[] =>
  [...text.matchAll(/(?:(?<!\()\bfrom |\bimport |\bimport\()"([^"]+)"/g)].map(([, path = ""]) => ({
    path,
    folder: /^\.\.\/(?:\.\.\/)*(\w+)\//.exec(path)?.[1] ?? null,
  }));

/** The imports of a file that break a rule, one message each. */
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
    if (layer === "platform" && folder === "client")
      errors.push(`${path}: the platform knows no client`);
    const isInsideStore = folder === "store" && !path.includes("/store/operations/");
    if (
      isInsideStore &&
      impure.concat("client").includes(layer) &&
      !storeUsers.some((user) => file.startsWith(user))
    )
      errors.push(`${path}: a client imports only store/operations/`);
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

describe.each(files.sort())("src/%s", (file) => {
  const read = () => Bun.file(`${root}/${file}`).text();

  test("imports only lower layers, and packages where they are allowed", async () => {
    expect(importErrors(file, await read())).toEqual([]);
  });

  if (!impure.includes(layerOf(file))) {
    test("gets time, randomness and files from its caller", async () => {
      expect(withoutComments(await read()).match(ambient)?.[0]).toBeUndefined();
    });
  }

  if (!(file in modulesWithVariables) && layerOf(file) !== "page") {
    test("has no variable at its top level", async () => {
      expect(/^(export )?(let|var) .*/m.exec(await read())?.[0]).toBeUndefined();
    });
  }

  test("starts with a comment that states its purpose", async () => {
    expect((await read()).replace(/^#!.*\n/, "")).toStartWith("/**");
  });

  test("has no unfinished code and no suppressed errors", async () => {
    expect((await read()).match(/TODO|FIXME|XXX|@ts-|biome-ignore/)?.[0]).toBeUndefined();
  });

  test("has #private members, and no private ones except constructors", async () => {
    expect(/^\s*private (?!constructor)/m.exec(await read())?.[0]).toBeUndefined();
  });
});

/** Returns the files of one circle of imports, or null. Imports of types and dynamic imports count. */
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

test("no folder has many more than 25 files side by side", () => {
  const crowded = [...Map.groupBy(files, dirname)].filter(([, inside]) => inside.length > 26);
  expect(crowded.map(([folder]) => folder)).toEqual([]);
});

test("no files import each other in a circle", () => {
  const importedBy = (file: string) =>
    importsOf(readFileSync(join(root, file), "utf8")).map(({ path }) => join(dirname(file), path));
  expect(findCircle(new Map(files.map((file) => [file, importedBy(file)])))).toBeNull();
});

test("a node has no signals, exit codes or child processes", () => {
  for (const file of files.filter((one) => ["node", "embedded"].includes(layerOf(one)))) {
    const text = withoutComments(readFileSync(join(root, file), "utf8"));
    expect(text, file).not.toMatch(/process\.(on|exit|kill)|spawn|child-process/);
  }
});

test("the library and the client know no processes or signals of the system", () => {
  for (const file of files.filter((one) => ["library", "client"].includes(layerOf(one)))) {
    const text = withoutComments(readFileSync(join(root, file), "utf8"));
    expect(text, file).not.toMatch(
      /\bSIG[A-Z]|process\.(on|exit|kill|pid)|spawn|child.process|onExit/,
    );
  }
});

/** The choice between a stream and chunks is made in protocol/routes.ts. Its users get the facts of a `Route`. */
const asksForStream =
  /hasStream|streamTo(\?\.)?\(|\bstream [!=]==|stream\/streams\.ts|ReliableTransfer|\bstreamedAt/i;

test("Raft, the store and the client never ask whether there is a stream", () => {
  for (const file of files.filter((one) => ["raft", "store", "client"].includes(layerOf(one)))) {
    const text = withoutComments(readFileSync(join(root, file), "utf8"));
    // The client's transport connects its `Routes` to the socket, in this one statement.
    const wiring = file === "client/transport.ts" ? /new Routes\(\{[\s\S]*?\n {4}\}\);/ : "";
    expect(text.replace(wiring, ""), file).not.toMatch(asksForStream);
  }
});

test("each rule reports a violation", () => {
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
  expect(importErrors("platform/disk.ts", 'import { x } from "../client/nodes.ts";')).toHaveLength(
    1,
  );
  expect(withoutComments("// await\nconst x = 1;")).not.toMatch(ambient);
  expect("const now = Date.now();").toMatch(ambient);
});

/** A limit in a test is shorter than that of scripts/verify/tests.ts, and a busy machine exceeds it. */
test("no test or hook sets a time limit", async () => {
  const limit =
    /^\s*\}, ?[\d_]+\);|^(before|after)(All|Each)\(.*, ?[\d_]+\);|^setDefaultTimeout\(/m;
  const limited: string[] = [];
  for (const file of new Glob("**/*.test.ts").scanSync(import.meta.dir)) {
    const text = await Bun.file(`${import.meta.dir}/${file}`).text();
    if (limit.test(text) && file !== "tidy.test.ts") limited.push(file);
  }
  expect(limited).toEqual([]);
});

/** `...{ a, b }` and `const [a, b] = [x, y]` only save lines. */
const packedCode = /\.\.\.\{|\b(const|let) \[[^\]]*\] = \[(?![^;]*\.\.\.)[^;]*\]( as const)?;/;

test("each field and each variable has its own line", () => {
  expect("const [a, b] = [x, y];").toMatch(packedCode);
  expect("return { ...{ a, b }, c };").toMatch(packedCode);
  const isPacked = (file: string): boolean =>
    packedCode.test(withoutComments(readFileSync(join(root, file), "utf8")));
  expect(files.filter(isPacked)).toEqual([]);
});
