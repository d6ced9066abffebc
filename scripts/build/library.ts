/**
 * `bun run build library`: builds the npm package.
 *
 * Code that defines classes is emitted only once, as CommonJS, and the ES modules re-export it.
 * This way `import` and `require` return the same classes and the same types. The entry points
 * "rusty-boat" and "rusty-boat/internal" export different parts of one module, `coreModule`.
 *
 * The code for Node.js is not minified, so that stack traces and debuggers show real names and
 * lines.
 */

import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, posix } from "node:path";
import type { BuildConfig, BunPlugin } from "bun";
import project from "../../package.json";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { browserRuntime } from "./browser-runtime.ts";
import { entryPoints, hasCompiler, writeDeclarations } from "./declarations.ts";
import { codePaths, isStale } from "./stale.ts";

const { flags } = parseCommandLine({
  name: "build library",
  description: `Builds the npm package of the library into dist/library. It has no dependencies, and runs on Node.js, Deno, Bun
and in browsers.`,
  flags: {
    "if-stale": toggle("build only if a source file or a document is newer than the package"),
  },
});

const library = join(root, "dist", "library");
const copiedPaths: readonly string[] = ["docs", "CHANGELOG.md", "LICENSE"];
// An earlier build may have run before the development dependencies were installed.
const lacksTypes = hasCompiler && !existsSync(join(library, "types"));
const sources = [...codePaths, ...copiedPaths, "README.md"];
if (flags["if-stale"] && !lacksTypes && !isStale(library, sources)) process.exit(0);

const load = createRequire(import.meta.url);

/** The packages that we provide adapters for, with the supported version ranges. */
const adapted: Readonly<Record<string, string>> = {
  "@opentelemetry/api": "^1.1",
  "express-session": ">=1.0.2",
  keyv: ">=5",
  "node-cron": ">=4.4.1",
  "rate-limiter-flexible": ">=2.4.0",
  "socket.io-adapter": ">=2.5.4",
  unstorage: ">=1.10",
};

/** Third-party packages whose code is bundled into the library. */
const bundled = [
  "@exodus/bytes",
  "@noble/ciphers",
  "@noble/curves",
  "@noble/hashes",
  "@noble/post-quantum",
  "@scure/base",
  "age-encryption",
  "aws4fetch",
  "croner",
  "msgpackr",
];

/** The module with the code of `corePaths`. Its source exists only in memory. */
const coreModule = "core";
const corePaths: readonly string[] = ["index", "internal"];
const coreSource = {
  [join(root, "src", `${coreModule}.ts`)]: corePaths
    .map((path) => `export * from "./${path}.ts";\n`)
    .join(""),
};

/** The condition that selects the Node.js, Deno and Bun modules in package.json's `imports`. */
const conditions = ["rusty-boat-package"];

/**
 * The embedded node's worker code for Node.js, as a string. src/embedded/start-packaged-worker.ts
 * starts the worker from either this module or one of `workerFiles`.
 */
const workerModule = "embedded-worker.cjs";

/** The worker's file for Node.js. It runs the string, so that the package contains the code once. */
const workerLoader = `require("node:vm").compileFunction(require("./${workerModule}"), ["require"])(require);\n`;

/**
 * The backup code, which src/embedded/backup/load-packaged.ts loads if the `backup` option is set.
 */
const backupModule = "embedded-backup.cjs";

/** The age library, which src/backup/encryption/load-packaged-age.ts loads if a backup has a key. */
const ageModule = "embedded-age.cjs";

/** The embedded node's worker code for each runtime. Bun runs its version without transpiling. */
const workerCode = {
  bun: await bundleWorker({ target: "bun", minify: true }),
  node: toAscii(await bundleWorker({ target: "node" })),
};

/**
 * The names contain a hash so that a bundled application cannot pick up the file from a different
 * release.
 */
const workerFiles = {
  bun: `embedded-worker-${Bun.hash(workerCode.bun).toString(36)}.cjs`,
  node: `embedded-worker-${Bun.hash(workerCode.node).toString(36)}.cjs`,
};

/**
 * Code that defines `moduleFolder`. It is injected as a banner, because the bundler would replace
 * `__dirname` with the path of the source folder.
 */
const folderOfModule = 'var moduleFolder = typeof __dirname === "string" ? __dirname : "";';

/**
 * Code that stops a program at startup on a version of Node.js that the library cannot run on,
 * because npm only warns about `engines`. Bun and Deno report the version that they imitate, so they
 * are not checked.
 */
const runtimeCheck = `{
  const { node, bun, deno } = globalThis.process?.versions ?? {};
  if (!bun && !deno && parseInt(node) < ${project.engines.node.replace(">=", "")})
    throw new Error("rusty-boat needs Node.js ${project.engines.node}");
}`.replaceAll(/\n */g, " ");

/**
 * A plugin that makes the other entry points import the library's classes by package name, so that
 * `instanceof` works across entry points. Bun's code splitting is not an option, because its shared
 * chunks rename the classes. Warnings are not public, so each entry point bundles them.
 */
const sharesIndex: BunPlugin = {
  name: "shares-index",
  setup(build) {
    build.onResolve({ filter: /\/(index|library\/(?!warnings)[\w-]+)\.ts$/ }, () => ({
      path: "rusty-boat",
      external: true,
    }));
    build.onResolve({ filter: /\.\/internal\.ts$/ }, () => ({
      path: "rusty-boat/internal",
      external: true,
    }));
  },
};

mkdirSync(join(root, "dist"), { recursive: true });
// Build in a temporary folder and rename the result. After an install from git, several commands
// may trigger the first build concurrently.
const aside = mkdtempSync(join(root, "dist", ".build-"));
const folder = join(aside, "library");
try {
  mkdirSync(folder);
  writeManifest();
  writeDocuments();
  write(workerModule, `module.exports = ${workerLiteral()};\n`);
  write(workerFiles.bun, workerCode.bun);
  write(workerFiles.node, workerLoader);
  write(backupModule, await bundleLazyModule("embedded/backup/node-backup"));
  write(ageModule, await bundleLazyModule("backup/encryption/age"));
  await writeCore();
  for (const path of Object.values(entryPoints)) if (path !== "index") await writeEntryPoint(path);
  write("launcher.js", await bundle("launcher", { target: "node" }));
  const plugins = [browserRuntime()];
  const forBrowser = { target: "browser", minify: true, plugins, files: coreSource } as const;
  write("browser.js", await bundle(coreModule, forBrowser));
  if (hasCompiler) writeTypes();
  replaceLibrary();
} finally {
  rmSync(aside, { recursive: true });
}
process.stderr.write("built dist/library\n");

function write(file: string, text: string): void {
  mkdirSync(dirname(join(folder, file)), { recursive: true });
  writeFileSync(join(folder, file), text);
}

/** Bundles a module, given by its path in src, and returns the code. */
async function bundle(path: string, options: Partial<BuildConfig>): Promise<string> {
  const { outputs } = await Bun.build({
    entrypoints: [join(root, "src", `${path}.ts`)],
    ...options,
  });
  // The bundler marks each module with its path, which must not depend on where packages are
  // installed, or on the working directory.
  const code = await outputs[0]!.text();
  return code
    .replaceAll(/^\/\/ \S.*\/node_modules\//gm, "// node_modules/")
    .replaceAll(/^\/\/ (\.\.\/)+src\//gm, "// src/");
}

/** Returns the code of the embedded node's worker. */
function bundleWorker(options: Pick<BuildConfig, "target" | "minify">): Promise<string> {
  const banner = '"use strict";';
  return bundle("embedded/worker", { ...options, format: "cjs", banner, conditions });
}

async function bundleLazyModule(path: string): Promise<string> {
  const options = { target: "node", format: "cjs", banner: '"use strict";' } as const;
  const code = await bundle(path, { ...options, conditions, external: [`*/${ageModule}`] });
  return toAscii(withBuiltins(code));
}

/** Throws if `sharesIndex` has redirected a name that the package does not export. */
function checkSharedNames(path: string, commonJs: string): void {
  const index = load(join(folder, "index.cjs"));
  for (const [, variable] of commonJs.matchAll(/(\w+) = require\("rusty-boat"\)/g))
    for (const [, name = ""] of commonJs.matchAll(new RegExp(`\\b${variable}\\.(\\w+)`, "g")))
      if (!(name in index)) throw new Error(`src/${path}.ts uses \`${name}\`, which is not public`);
}

/**
 * Rewrites `require("node:…")` calls to use `process.getBuiltinModule`. An application that
 * esbuild bundles as an ES module cannot `require` built-in modules.
 */
function withBuiltins(code: string): string {
  return code.replaceAll(/\brequire\(("node:[\w/]+")\)/g, "process.getBuiltinModule($1)");
}

/**
 * Escapes all characters outside ASCII. A single such character would make the runtime store the
 * source with two bytes per character.
 */
function toAscii(code: string): string {
  const escaped = (unit: string): string =>
    `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return code.replaceAll(/[\u0080-\uffff]/g, escaped);
}

/**
 * Returns the worker code as a template literal. The literal keeps the code's lines, so the line
 * numbers in the worker's stack traces also apply to the file that contains the literal.
 */
function workerLiteral(): string {
  const named = `${workerCode.node}//# sourceURL=rusty-boat/${workerModule}\n`;
  return `\`${named.replaceAll(/[\\`]|\$(?=\{)/g, "\\$&")}\``;
}

function nodeOptions(options: Partial<BuildConfig>): Partial<BuildConfig> {
  return {
    target: "node",
    conditions,
    external: [`*/${workerModule}`, `*/${backupModule}`, ...Object.keys(adapted)],
    define: { workerFiles: JSON.stringify(workerFiles) },
    ...options,
  };
}

async function bundleCommonJs(path: string, options: Partial<BuildConfig>): Promise<string> {
  const banner = `"use strict";${runtimeCheck}${path === "embedded" ? folderOfModule : ""}`;
  return toAscii(withBuiltins(await bundle(path, { ...options, format: "cjs", banner })));
}

async function writeCore(): Promise<void> {
  write(`${coreModule}.cjs`, await bundleCommonJs(coreModule, nodeOptions({ files: coreSource })));
  const transpiler = new Bun.Transpiler({ loader: "ts" });
  for (const path of corePaths) {
    const names = transpiler.scan(readFileSync(join(root, "src", `${path}.ts`), "utf8")).exports;
    writeExports(path, { names, from: `${coreModule}.cjs`, list: `${path}.cjs` });
  }
}

async function writeEntryPoint(path: string): Promise<void> {
  const options = nodeOptions({ plugins: [sharesIndex] });
  const commonJs = await bundleCommonJs(path, options);
  checkSharedNames(path, commonJs);
  write(`${path}.cjs`, commonJs);
  if (path.startsWith("adapters/")) {
    // Adapters are small and most of them also run in browsers, so they get real ES module builds.
    write(`${path}.js`, await bundle(path, options));
    return;
  }
  const names = Object.keys(load(join(folder, `${path}.cjs`)));
  // Node.js looks for this pattern to detect the named exports of a CommonJS module.
  write(`${path}.cjs`, `${commonJs}0 && (module.exports = { ${names.join(", ")} });\n`);
  writeExports(path, { names, from: `${path}.cjs`, list: `${path}.exports.cjs` });
}

/**
 * Writes an entry point's ES module. To detect the exports of a CommonJS module, Node.js scans the
 * whole file, which takes longer than loading it. The ES module therefore imports the short file
 * `list`, which only lists the exports.
 */
function writeExports(
  path: string,
  {
    names,
    from,
    list,
  }: { readonly names: readonly string[]; readonly from: string; readonly list: string },
): void {
  const assignments = names.map((name) => `exports.${name} = library.${name};\n`).join("");
  const mark = 'Object.defineProperty(exports, "__esModule", { value: true });';
  write(list, `${mark}\nconst library = require("./${from}");\n${assignments}`);
  write(`${path}.js`, `export { ${names.join(", ")} } from "./${list}";\n`);
}

/**
 * Writes the declarations to types/ as CommonJS, plus files next to each entry point that re-export
 * them.
 */
function writeTypes(): void {
  writeDeclarations(join(folder, "types"));
  write("types/package.json", '{ "type": "commonjs" }\n');
  for (const path of Object.values(entryPoints)) {
    const from = `from "./${posix.relative(posix.dirname(path), `types/${path}.js`)}";\n`;
    const declarations = readFileSync(join(folder, "types", `${path}.d.ts`), "utf8");
    const defaultExport = /^export \{ \w+ as default \}/m.exec(declarations)?.[0];
    const text = `export * ${from}${defaultExport === undefined ? "" : `${defaultExport} ${from}`}`;
    for (const extension of ["d.ts", "d.cts"]) write(`${path}.${extension}`, text);
  }
}

function writeManifest(): void {
  const { name, version, description, license, engines } = project;
  const entries = Object.entries(entryPoints);
  // Jest with jsdom sets the `browser` condition but cannot load ES modules. It sets neither
  // `module` nor `import`, so the browser build is nested under those conditions.
  const browser = { types: "./index.d.ts", default: "./browser.js" };
  const conditionsOf = (path: string): object => ({
    ...(path === "index" ? { browser: { module: browser.default, import: browser } } : {}),
    require: { types: `./${path}.d.cts`, default: `./${path}.cjs` },
    default: { types: `./${path}.d.ts`, default: `./${path}.js` },
  });
  const manifest = {
    ...{ name, version, description, license, type: "module", sideEffects: false },
    exports: {
      ...Object.fromEntries(entries.map(([entry, path]) => [entry, conditionsOf(path)])),
      "./internal": {
        browser: { module: "./browser.js", import: "./browser.js" },
        require: "./internal.cjs",
        default: "./internal.js",
      },
      "./package.json": "./package.json",
    },
    // These fields support TypeScript's `node10` module resolution, which ignores `exports`.
    ...{ main: "./index.cjs", types: "./index.d.cts" },
    typesVersions: {
      "*": Object.fromEntries(
        entries
          .filter(([entry]) => entry !== ".")
          .map(([entry, path]) => [entry.slice(2), [`./${path}.d.cts`]]),
      ),
    },
    bin: { [name]: "launcher.js" },
    engines: { node: engines.node },
    peerDependencies: adapted,
    peerDependenciesMeta: Object.fromEntries(
      Object.keys(adapted).map((adaptedName) => [adaptedName, { optional: true }]),
    ),
  };
  write("package.json", `${JSON.stringify(manifest, null, 2)}\n`);
}

function writeDocuments(): void {
  // Remove the screenshot from the README, because the images are too large to ship.
  const readme = readFileSync(join(root, "README.md"), "utf8");
  write("README.md", readme.replace(/<picture>.*?<\/picture>\n\n/s, ""));
  // Ship the manual without the screenshots and the TLA+ specification. The pages keep their paths,
  // because they link to each other.
  const filter = (path: string): boolean => !/\.(webp|tla)$/.test(path);
  for (const name of copiedPaths)
    cpSync(join(root, name), join(folder, name), { recursive: true, filter });
  const licenses = bundled.map((dependency) => {
    const files = load.resolve.paths(dependency)!.map((path) => join(path, dependency, "LICENSE"));
    return `${dependency}\n\n${readFileSync(files.find(existsSync)!, "utf8")}`;
  });
  write("THIRD-PARTY-LICENSES", licenses.join("\n\n"));
}

function hashOfFolder(cwd: string): string {
  const files = [...new Bun.Glob("**").scanSync({ cwd })].sort();
  return files.map((file) => `${file} ${Bun.hash(readFileSync(join(cwd, file)))}`).join();
}

function replaceLibrary(): void {
  try {
    // Leave an identical build in place, because a test or a command may be reading it.
    if (existsSync(library) && hashOfFolder(library) === hashOfFolder(folder)) {
      utimesSync(library, new Date(), new Date());
      return;
    }
    if (existsSync(library)) renameSync(library, join(aside, "previous"));
    renameSync(folder, library);
  } catch (error) {
    // These errors mean that a concurrent build finished first, with the same result.
    const { code } = error as NodeJS.ErrnoException;
    if (code !== "ENOENT" && code !== "ENOTEMPTY") throw error;
  }
}
