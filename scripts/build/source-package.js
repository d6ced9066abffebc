/**
 * Builds the repository root in place as an npm package, for an install from git or from an
 * `npm pack` tarball. This file is plain JavaScript, because it runs on Node.js before anything has
 * been built.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { accessSync, constants, existsSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { currentPlatform, executableName, fail } from "../../src/platform/run-executable.js";

export const root = dirname(dirname(dirname(fileURLToPath(import.meta.url))));
export const executable = join(root, "dist", executableName);

/**
 * The file that records which platform the executable was built for. A packed tarball may be
 * installed on a different kind of machine.
 */
const platformFile = join(root, "dist", "platform");

const manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
/** @type {string} */
const bunVersion = manifest.devDependencies.bun;

export const isBuilt = () =>
  existsSync(executable) &&
  existsSync(platformFile) &&
  readFileSync(platformFile, "utf8") === currentPlatform();

/**
 * Returns the possible paths of the Bun executable in the `bun` npm package. One of them exists
 * even if that package's install script has not run.
 */
function packagedBun() {
  const name = currentPlatform().replace("win32", "windows").replace("arm64", "aarch64");
  try {
    const bun = createRequire(import.meta.url).resolve("bun/package.json");
    const moved = join(dirname(bun), "bin", "bun.exe");
    const file = process.platform === "win32" ? "bun.exe" : "bun";
    const places = createRequire(bun).resolve.paths("@oven") ?? [];
    return [moved, ...places.map((place) => join(place, "@oven", `bun-${name}`, "bin", file))];
  } catch {
    return [];
  }
}

/** @param {string} bun */
function isUsableBun(bun) {
  const { status, stdout } = spawnSync(bun, ["--version"], { encoding: "utf8" });
  return status === 0 && stdout.trim().localeCompare(bunVersion, "en", { numeric: true }) >= 0;
}

function findBun() {
  const running = "bun" in process.versions ? [process.execPath] : [];
  return (
    [...packagedBun(), ...running, "bun"].find(isUsableBun) ??
    fail(`rusty-boat is not built for this machine, and the build needs Bun ${bunVersion} or later
  Install it, then repeat the command: npm install --no-save bun@${bunVersion}
  If rusty-boat is installed globally, add --global.`)
  );
}

/**
 * Builds the library and the executable in parallel. Prints only to stderr.
 *
 * npm runs `prepare` twice during an install from git, so a part that is up to date is skipped.
 */
export async function build() {
  try {
    accessSync(root, constants.W_OK);
  } catch {
    fail(`rusty-boat is not built for this machine, and ${root} is not writable
  Run this once as the owner of that folder: rusty-boat --version`);
  }
  const bun = findBun();
  const flags = isBuilt() ? ["--if-stale"] : [];
  const parts = ["library", "executable"];
  const exitCodes = await Promise.all(
    parts.map(async (part) => {
      const words = [join(root, "scripts", "build", "main.ts"), part, ...flags];
      const [code] = await once(spawn(bun, words, { cwd: root, stdio: ["ignore", 2, 2] }), "exit");
      return code;
    }),
  );
  const failed = parts.find((_, at) => exitCodes[at] !== 0);
  if (failed !== undefined)
    fail(`rusty-boat cannot be built: the build of the ${failed} failed in ${root}`);
  writeFileSync(platformFile, currentPlatform());
}
