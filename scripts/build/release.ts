/** `bun run build release`: packs the library and the executables. */

import { copyFileSync, cpSync, mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { basename, extname, join } from "node:path";
import manifest from "../../package.json";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { compileExecutable, type Platform, platforms } from "./compile.ts";

const { flags, operands: wanted } = parseCommandLine({
  name: "build release",
  description: `Builds the npm packages of a release into dist/release, with their SHA-256 checksums: the library, and the
executable for each platform (default: all). It publishes nothing. Exit code 1: a platform cannot be built.

The library does not name the packages of the platforms, because an installation would look for them in a
registry, where anyone could publish them.`,
  flags: {
    "for-registry": toggle(
      "make the platforms that were built optional dependencies of the library",
    ),
    executables: toggle("also write each executable as a plain file, for users without npm"),
    fast: toggle(
      "for a test: do not compress the executables, and use a library that is already built",
    ),
  },
  operands: { placeholder: "[PLATFORM…]", choices: platforms },
});

const folder = join(root, "dist", "release");

/**
 * Packs the folder at `path` and records the tarball's checksum. `isDense` selects a slower
 * compressor that saves about 4%.
 */
async function pack(path: string, { gzipLevel = 9, isDense = false }): Promise<void> {
  const words = [
    "pm",
    "pack",
    "--quiet",
    `--gzip-level=${gzipLevel}`,
    "--destination",
    folder,
    "--cwd",
    path,
  ];
  const { success, stdout, stderr } = Bun.spawnSync([process.execPath, ...words]);
  if (!success) throw new Error(`bun pm pack failed: ${stderr}`);
  const file = stdout.toString().trim();
  if (isDense) {
    const tar = Bun.gunzipSync(await Bun.file(file).bytes());
    await Bun.write(file, Bun.gzipSync(tar, { library: "libdeflate", level: 12 }));
  }
  await addChecksum(file);
}

async function addChecksum(file: string): Promise<void> {
  const content = await Bun.file(file).bytes();
  checksums.push(
    `${new Bun.CryptoHasher("sha256").update(content).digest("hex")}  ${basename(file)}`,
  );
  process.stderr.write(
    `built dist/release/${basename(file)}, ${Math.ceil(content.length / 1024)} KiB\n`,
  );
}

async function packExecutable(platform: Platform): Promise<void> {
  const [os = "", cpu = "", libc = "glibc"] = platform.split("-");
  const built = join(folder, platform);
  mkdirSync(built);
  const executable = os === "win32" ? "rusty-boat.exe" : "rusty-boat";
  const failure = await compileExecutable(join(built, executable), platform);
  if (failure === null) {
    const { name, version, license } = manifest;
    const description = `The executable of ${name} for ${platform}`;
    const content = {
      ...{ name: `@${name}/${platform}`, version, description, license, files: [executable] },
      ...{ os: [os], cpu: [cpu], ...(os === "linux" ? { libc: [libc] } : {}) },
    };
    writeFileSync(join(built, "package.json"), JSON.stringify(content));
    copyFileSync(join(root, "LICENSE"), join(built, "LICENSE"));
    await pack(built, { gzipLevel: flags.fast ? 0 : 9 });
    packedPlatforms[content.name] = version;
    if (flags.executables) {
      const file = join(folder, `${name}-${platform}-${version}${extname(executable)}`);
      renameSync(join(built, executable), file);
      await addChecksum(file);
    }
  } else {
    process.stderr.write(`skipped ${platform}, which cannot be built: ${failure}\n`);
    process.exitCode = 1;
  }
  rmSync(built, { recursive: true });
}

async function packLibrary(): Promise<void> {
  const built = join(folder, "library");
  cpSync(join(root, "dist", "library"), built, { recursive: true });
  if (flags["for-registry"]) {
    const file = join(built, "package.json");
    const content = { ...(await Bun.file(file).json()), optionalDependencies: packedPlatforms };
    writeFileSync(file, `${JSON.stringify(content, null, 2)}\n`);
  }
  await pack(built, { isDense: true });
  rmSync(built, { recursive: true });
}

const checksums: string[] = [];
/** Maps the name of each platform package built so far to its version. */
const packedPlatforms: Record<string, string> = {};
rmSync(folder, { recursive: true, force: true });
mkdirSync(folder, { recursive: true });
const libraryFlags: readonly string[] = flags.fast ? ["--if-stale"] : [];
const library = Bun.spawnSync(
  [process.execPath, join(import.meta.dir, "library.ts"), ...libraryFlags],
  {
    stderr: "inherit",
  },
);
if (!library.success) process.exit(1);
for (const platform of platforms) {
  if (wanted.length === 0 || wanted.includes(platform)) await packExecutable(platform);
}
await packLibrary();
writeFileSync(join(folder, "SHA256SUMS"), `${checksums.join("\n")}\n`);
