/**
 * Builds the npm package of the library into dist/library: `bun run build:library`. It has ES modules without
 * dependencies, which run on Node.js, Deno, Bun and in browsers, with their type declarations.
 */
import { copyFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { BuildConfig, BunPlugin } from "bun";
import { browserRuntime } from "./browser-runtime.ts";
import { entryPoints, writeDeclarations } from "./declarations.ts";
import { platforms } from "./executable.ts";

const root = import.meta.dirname.replace(/\/scripts$/, "");
const folder = join(root, "dist", "library");

/** The packages for which there are adapters, and the versions that these support. */
const adapted: Readonly<Record<string, string>> = {
  keyv: ">=5",
  "node-cron": ">=4.4.1",
  unstorage: ">=1.10",
};

/** The packages whose code is part of the modules. */
const bundled = ["@noble/ciphers", "@noble/hashes", "msgpackr"];

/** Files that use functions of Bun, and what replaces them. */
const replacements: Readonly<Record<string, string>> = {
  "platform/udp-socket.ts": `export * from ${JSON.stringify(join(root, "src/platform/dgram-socket.ts"))};`,
  "base/checksum.ts": `
    import { crc32 as crc } from "node:zlib";
    export const crc32 = (bytes, seed = 0) => crc(bytes, seed);
    export const crc32OfRange = ({ bytes, from, to }, seed) => crc(bytes.subarray(from, to), seed);
    export const crc32OfText = crc32;`,
};

const portable: BunPlugin = {
  name: "portable",
  setup(build) {
    const names = Object.keys(replacements).map((name) => name.replaceAll(".", "\\."));
    build.onLoad({ filter: new RegExp(`/src/(${names.join("|")})$`) }, ({ path }) => ({
      contents: replacements[path.slice(join(root, "src").length + 1)]!,
      loader: "ts",
    }));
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

rmSync(folder, { recursive: true, force: true });
mkdirSync(folder, { recursive: true });
let bytes = 0;
for (const path of [...Object.values(entryPoints), "launcher"]) {
  bytes += await bundle(path, {
    target: "node",
    // Line breaks remain: Node.js prints the line of an uncaught error. Short names in the largest file keep the package below 300 KB.
    minify: { syntax: true, identifiers: path === "testing" },
    plugins: path === "index" ? [portable] : [portable, sharesIndex],
  });
}
bytes += await bundle("index", {
  ...{ target: "browser", naming: "browser.js", minify: true },
  plugins: [browserRuntime({ "./environment.ts": "library/browser-environment.ts" })],
});
writeDeclarations(join(folder, "types"));
writePackage();
process.stderr.write(`built dist/library, ${Math.ceil(bytes / 1024)} KiB of code\n`);

/** Bundles a file below src, and returns the size in bytes. */
async function bundle(path: string, options: Partial<BuildConfig>): Promise<number> {
  const built = await Bun.build({
    entrypoints: [join(root, "src", `${path}.ts`)],
    ...{ root: join(root, "src"), outdir: folder, format: "esm", throw: false },
    ...options,
  });
  for (const log of built.logs) process.stderr.write(`${log}\n`);
  if (!built.success) process.exit(1);
  return built.outputs.reduce((sum, { size }) => sum + size, 0);
}

function writePackage(): void {
  const { name, version, description, license } = JSON.parse(
    readFileSync(join(root, "package.json"), "utf8"),
  );
  const manifest = {
    ...{ name, version, description, license, type: "module", sideEffects: false },
    exports: Object.fromEntries(
      Object.entries(entryPoints).map(([name, path]) => [
        name,
        {
          types: `./types/${path}.d.ts`,
          ...(name === "." ? { browser: "./browser.js" } : {}),
          default: `./${path}.js`,
        },
      ]),
    ),
    bin: { [name]: "launcher.js" },
    engines: { node: ">=20.15" },
    peerDependencies: adapted,
    peerDependenciesMeta: Object.fromEntries(
      Object.keys(adapted).map((adaptedName) => [adaptedName, { optional: true }]),
    ),
    optionalDependencies: Object.fromEntries(
      platforms.map((platform) => [`@rusty-boat/${platform}`, version]),
    ),
  };
  writeFileSync(join(folder, "package.json"), `${JSON.stringify(manifest, null, 2)}\n`);
  const readme = readFileSync(join(root, "docs", "library.md"), "utf8");
  writeFileSync(join(folder, "README.md"), readme);
  for (const [, page = ""] of readme.matchAll(/\]\(([\w-]+\.md)\)/g))
    copyFileSync(join(root, "docs", page), join(folder, page));
  for (const file of ["LICENSE", "CHANGELOG.md"])
    copyFileSync(join(root, file), join(folder, file));
  const licenses = bundled.map(
    (dependency) =>
      `${dependency}\n\n${readFileSync(join(root, "node_modules", dependency, "LICENSE"), "utf8")}`,
  );
  writeFileSync(join(folder, "THIRD-PARTY-LICENSES"), licenses.join("\n\n"));
}
