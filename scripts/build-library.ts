/**
 * Builds the npm package of the library into dist/library: `bun run build:library`. It has ES modules without
 * dependencies, which run on Node.js, Deno and Bun, with their type declarations.
 */
import { copyFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { BunPlugin } from "bun";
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

/** Files that use functions of Bun, and what replaces them. */
const replacements: Readonly<Record<string, string>> = {
  "platform/udp-socket.ts": `export * from ${JSON.stringify(join(root, "src/platform/dgram-socket.ts"))};`,
  "base/checksum.ts": `
    import { crc32 as crc } from "node:zlib";
    export const crc32 = (bytes, seed = 0) => crc(bytes, seed);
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
 * The other entry points import the classes of the library from index.js, so that `instanceof` works. Chunks that Bun creates for
 * shared modules would change the names of the classes.
 */
const sharesIndex: BunPlugin = {
  name: "shares-index",
  setup(build) {
    build.onResolve({ filter: /\/(index|library\/[\w-]+)\.ts$/ }, ({ importer }) => ({
      path: `${importer.includes("/src/adapters/") ? ".." : "."}/index.js`,
      external: true,
    }));
  },
};

rmSync(folder, { recursive: true, force: true });
mkdirSync(folder, { recursive: true });
let bytes = 0;
for (const path of [...Object.values(entryPoints), "launcher"]) {
  const built = await Bun.build({
    entrypoints: [join(root, "src", `${path}.ts`)],
    root: join(root, "src"),
    outdir: folder,
    target: "node",
    format: "esm",
    // Line breaks remain: Node.js prints the line of an uncaught error.
    minify: { syntax: true },
    plugins: path === "index" ? [portable] : [portable, sharesIndex],
    throw: false,
  });
  for (const log of built.logs) process.stderr.write(`${log}\n`);
  if (!built.success) process.exit(1);
  bytes += built.outputs.reduce((sum, { size }) => sum + size, 0);
}
writeDeclarations(join(folder, "types"));
writePackage();
process.stderr.write(`built dist/library, ${Math.ceil(bytes / 1024)} KiB of code\n`);

function writePackage(): void {
  const { name, version, description, license } = JSON.parse(
    readFileSync(join(root, "package.json"), "utf8"),
  );
  const manifest = {
    ...{ name, version, description, license, type: "module", sideEffects: false },
    exports: Object.fromEntries(
      Object.entries(entryPoints).map(([name, path]) => [
        name,
        { types: `./types/${path}.d.ts`, default: `./${path}.js` },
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
}
