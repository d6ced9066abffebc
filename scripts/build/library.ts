/**
 * `bun run build library`: the npm package. Code with classes exists once, as CommonJS, and the ES modules export it again. So
 * `import` and `require` give the same classes, and the same types.
 */

import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, posix, relative } from "node:path";
import type { BuildConfig, BunPlugin } from "bun";
import project from "../../package.json";
import { parseCommandLine } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { browserRuntime } from "./browser-runtime.ts";
import { entryPoints, hasCompiler, writeDeclarations } from "./declarations.ts";

parseCommandLine({
  name: "build library",
  description: `Builds the npm package of the library into dist/library. It has no dependencies, and runs on Node.js, Deno, Bun
and in browsers.`,
});

const load = createRequire(import.meta.url);

/** The packages for which there are adapters, and the versions that these support. */
const adapted: Readonly<Record<string, string>> = {
  keyv: ">=5",
  "node-cron": ">=4.4.1",
  unstorage: ">=1.10",
};

/** The packages whose code is part of the modules. */
const bundled = ["@noble/ciphers", "@noble/hashes", "msgpackr"];

/** Files that use functions of Bun, and what replaces them. A module of the other runtime is not loaded. */
const replacements: Readonly<Record<string, string>> = {
  "base/checksum.ts": `
    const crc = process.versions.bun === undefined ? require("node:zlib").crc32 : Bun.hash.crc32;
    export const crc32 = (bytes, seed = 0) => crc(bytes, seed);
    export const crc32OfRange = ({ bytes, from, to }, seed) => crc(bytes.subarray(from, to), seed);
    export const crc32OfText = crc32;`,
};

/** On Bun, `node:dgram` loses the datagram that follows one to a closed port. So one dead node would cut off the others. */
const socketChoice = `
  import { openUdpSocket as openOnBun } from ${JSON.stringify(join(root, "src/platform/udp-socket.ts"))};
  export const openUdpSocket = (listen, events) =>
    process.versions.bun === undefined
      ? require(${JSON.stringify(join(root, "src/platform/dgram-socket.ts"))}).openUdpSocket(listen, events)
      : openOnBun(listen, events);`;

const portable: BunPlugin = {
  name: "portable",
  setup(build) {
    const choice = { path: "udp-socket", namespace: "choice" };
    build.onResolve({ filter: /^\.\/udp-socket\.ts$/ }, () => choice);
    build.onLoad({ filter: /./, namespace: choice.namespace }, () => ({
      contents: socketChoice,
      loader: "ts",
    }));
    build.onLoad({ filter: /\.ts$/ }, ({ path }) => {
      const contents = replacements[relative(join(root, "src"), path).replaceAll("\\", "/")];
      return contents === undefined ? undefined : { contents, loader: "ts" };
    });
  },
};

/** The program of an embedded node is a string in a module. A bundler needs no rule for workers to keep that. */
const workerModule = "embedded-worker.cjs";

/**
 * Bun keeps several copies of such a string. So it runs the same program from a file that needs no transpiler, if that file is at
 * its place. The hash keeps the bundle of an application from finding the file of another release.
 */
const bunWorker = await bundleWorker("bun");
const bunWorkerFile = `embedded-worker-${Bun.hash(bunWorker).toString(36)}.cjs`;

const inlinesWorker: BunPlugin = {
  name: "inlines-worker",
  setup(build) {
    build.onLoad({ filter: /[\\/]embedded[\\/]start-worker\.ts$/ }, () => ({
      loader: "ts",
      contents: `import { existsSync } from "node:fs";
        import { Worker } from "node:worker_threads";
        export function startWorker(options) {
          const file = process.versions.bun === undefined ? "" : FOLDER_OF_MODULE + "/${bunWorkerFile}";
          if (existsSync(file)) return new Worker(file, options);
          return new Worker(require("./${workerModule}"), { ...options, eval: true });
        }`,
    }));
    build.onResolve({ filter: /embedded-worker\.cjs$/ }, ({ path }) => ({ path, external: true }));
  },
};

/**
 * The other entry points import the classes of the library by the name of the package, so that `instanceof` works. Chunks that Bun creates for
 * shared modules would change the names of the classes.
 */
const sharesIndex: BunPlugin = {
  name: "shares-index",
  setup(build) {
    build.onResolve({ filter: /\/(index|library\/[\w-]+)\.ts$/ }, () => ({
      path: "rusty-boat",
      external: true,
    }));
  },
};

mkdirSync(join(root, "dist"), { recursive: true });
// Built aside and renamed, because the first commands of an installation from git may build at the same time.
const aside = mkdtempSync(join(root, "dist", ".build-"));
const folder = join(aside, "library");
try {
  mkdirSync(folder);
  writeManifest();
  writeDocuments();
  write(workerModule, `module.exports = ${await workerLiteral()};\n`);
  write(bunWorkerFile, bunWorker);
  for (const path of Object.values(entryPoints)) await writeEntryPoint(path);
  write("launcher.js", await bundle("launcher", { target: "node" }));
  const plugins = [browserRuntime({ "./environment.ts": "library/browser-environment.ts" })];
  write("browser.js", await bundle("index", { target: "browser", minify: true, plugins }));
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

/** Bundles a file below src, and returns the code. */
async function bundle(path: string, options: Partial<BuildConfig>): Promise<string> {
  const { outputs } = await Bun.build({
    entrypoints: [join(root, "src", `${path}.ts`)],
    ...options,
  });
  return outputs[0]!.text();
}

/** Names remain, for the stack of a failure. */
function bundleWorker(target: "node" | "bun"): Promise<string> {
  return bundle("embedded/worker", {
    ...{ target, format: "cjs", banner: '"use strict";', plugins: [portable] },
    minify: { syntax: true, whitespace: true },
  });
}

/** Only ASCII: with one other character, the runtime needs two bytes for each. */
async function workerLiteral(): Promise<string> {
  const code = await bundleWorker("node");
  const escaped = (unit: string): string =>
    `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(code.replaceAll(/[\u0080-\uffff]/g, escaped));
}

async function writeEntryPoint(path: string): Promise<void> {
  const options: Partial<BuildConfig> = {
    target: "node",
    // Line breaks remain: Node.js prints the line of an uncaught error. The largest file gets short names.
    minify: { syntax: true, identifiers: path === "testing" },
    plugins: path === "index" ? [portable] : [portable, sharesIndex, inlinesWorker],
  };
  const code = await bundle(path, { ...options, format: "cjs", banner: '"use strict";' });
  // An application that esbuild bundles as an ES module has no `require` for the modules of Node.js.
  const commonJs = code
    .replaceAll(/\brequire\(("node:[\w/]+")\)/g, "(process.getBuiltinModule?.($1) ?? $&)")
    // The bundler would replace `__dirname` by the folder of the source.
    .replace("FOLDER_OF_MODULE", '(typeof __dirname === "string" ? __dirname : "")');
  write(`${path}.cjs`, commonJs);
  if (path.startsWith("adapters/")) {
    // Adapters are small and also run in browsers, so they are ES modules of their own.
    write(`${path}.js`, await bundle(path, options));
    return;
  }
  const names = Object.keys(load(join(folder, `${path}.cjs`))).join(", ");
  // Node.js finds the names that an ES module may import by this pattern.
  write(`${path}.cjs`, `${commonJs}0 && (module.exports = { ${names} });\n`);
  write(`${path}.js`, `export { ${names} } from "./${posix.basename(path)}.cjs";\n`);
}

/** The declarations are in types/, as CommonJS. Beside each module is a file that exports them again. */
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
  // Jest with jsdom has the condition `browser` and cannot load an ES module; it has neither `module` nor `import`.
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
      "./package.json": "./package.json",
    },
    // For TypeScript's resolution `node10`, which does not read `exports`.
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
  write("README.md", readFileSync(join(root, "docs", "library.md"), "utf8"));
  // The pages link to each other.
  for (const page of new Bun.Glob("*.md").scanSync(join(root, "docs")))
    copyFileSync(join(root, "docs", page), join(folder, page));
  write("CHANGELOG.md", readFileSync(join(root, "CHANGELOG.md"), "utf8").replaceAll("docs/", ""));
  copyFileSync(join(root, "LICENSE"), join(folder, "LICENSE"));
  const licenses = bundled.map((dependency) => {
    const files = load.resolve.paths(dependency)!.map((path) => join(path, dependency, "LICENSE"));
    return `${dependency}\n\n${readFileSync(files.find(existsSync)!, "utf8")}`;
  });
  write("THIRD-PARTY-LICENSES", licenses.join("\n\n"));
}

function replaceLibrary(): void {
  const library = join(root, "dist", "library");
  try {
    if (existsSync(library)) renameSync(library, join(aside, "previous"));
    renameSync(folder, library);
  } catch (error) {
    // Another build was faster, and its result is the same.
    const { code } = error as NodeJS.ErrnoException;
    if (code !== "ENOENT" && code !== "ENOTEMPTY") throw error;
  }
}
