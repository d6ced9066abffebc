/** Installs programs into the cache folder, once. Each function throws with the reason if that is impossible. */
import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { cache } from "./go-programs.ts";
import { output, say } from "./programs.ts";

/** An interrupted installation lacks this file. */
const doneFile = ".installed";

async function installOnce(
  name: string,
  tool: string,
  words: (folder: string) => readonly string[],
): Promise<string> {
  const folder = join(cache, name);
  if (existsSync(join(folder, doneFile))) return folder;
  if (Bun.which(tool) === null) throw new Error(`${name} needs ${tool}, which is not installed`);
  say(`installing ${name} in ${cache} …`);
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(cache, { recursive: true });
  await output([tool, ...words(folder)]);
  writeFileSync(join(folder, doneFile), "");
  return folder;
}

/** From conda-forge. Returns the path of the executable. */
export async function installNode(major: number): Promise<string> {
  const folder = await installOnce(`node-${major}`, "micromamba", (prefix) => [
    ...["create", "--yes", "--prefix", prefix, "--override-channels", "--channel", "conda-forge"],
    `nodejs=${major}`,
  ]);
  return join(folder, "bin", "node");
}

/** The Node.js of this major version on the path or in the cache; null if there is none. Installs nothing. */
export function findNode(major: number): string | null {
  const isWanted = (path: string | null): path is string =>
    path !== null &&
    existsSync(path) &&
    Bun.spawnSync([path, "--version"]).stdout.toString().startsWith(`v${major}.`);
  return [Bun.which("node"), join(cache, `node-${major}`, "bin", "node")].find(isWanted) ?? null;
}

/** Takes names with exact versions. Returns the folder `node_modules`. */
export async function installPackages(packages: readonly string[]): Promise<string> {
  const name = packages.join("-").replaceAll(/[@/]/g, "-");
  const folder = await installOnce(name, "npm", (prefix) => [
    ...["install", `--prefix=${prefix}`, "--ignore-scripts", "--no-audit", "--no-fund"],
    ...packages,
  ]);
  return join(folder, "node_modules");
}
