/**
 * Installs programs into the cache folder on first use. Each function throws an explanatory error
 * if the installation is not possible.
 */
import { existsSync, mkdirSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { userInfo } from "node:os";
import { join } from "node:path";
import { cache } from "./go-programs.ts";
import { output, say } from "./programs.ts";

/** A marker file that is written last, so that an interrupted installation can be detected. */
const doneFile = ".installed";

export async function installOnce(
  name: string,
  tool: string,
  install: (folder: string) => Promise<unknown>,
): Promise<string> {
  const folder = join(cache, name);
  if (existsSync(join(folder, doneFile))) return folder;
  if (Bun.which(tool) === null) throw new Error(`${name} needs ${tool}, which is not installed`);
  say(`installing ${name} in ${cache} …`);
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(cache, { recursive: true });
  await install(folder);
  writeFileSync(join(folder, doneFile), "");
  return folder;
}

/** Installs packages from conda-forge and returns the environment's folder. */
export const installConda = (name: string, packages: readonly string[]): Promise<string> =>
  installOnce(name, "micromamba", (prefix) =>
    output([
      ...["micromamba", "create", "--yes", "--prefix", prefix],
      ...["--override-channels", "--channel", "conda-forge"],
      ...packages,
    ]),
  );

/** Installs Node.js and returns the path of its executable. */
export const installNode = async (): Promise<string> =>
  join(await installConda("node-26", ["nodejs=26"]), "bin", "node");

/**
 * Installs Node.js for an emulator, and returns the folder of its executable. It comes from npm,
 * because neither Debian nor conda-forge has this version for these platforms.
 */
export async function installForeignNode(platform: "linux-arm64" | "win-x64"): Promise<string> {
  const modules = await installPackages([`node-${platform}@26.15.0`], { isForeign: true });
  return join(modules, `node-${platform}`, "bin");
}

/**
 * Installs npm packages, given with exact versions, and returns the `node_modules` folder. Set
 * `isForeign` to install packages that are meant for another platform.
 */
export async function installPackages(
  packages: readonly string[],
  { isForeign = false } = {},
): Promise<string> {
  const name = packages.join("-").replace(/^@/, "").replaceAll(/[@/]/g, "-");
  const folder = await installOnce(name, "npm", (prefix) =>
    output([
      ...["npm", "install", `--prefix=${prefix}`, "--ignore-scripts", "--no-audit", "--no-fund"],
      ...(isForeign ? ["--force"] : []),
      ...packages,
    ]),
  );
  return join(folder, "node_modules");
}

export const debianRelease = "trixie";

/** Returns the address of the Debian mirror that this machine uses. */
export async function debianMirror(): Promise<string> {
  const find = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"];
  const [mirror = ""] = (await output(find)).split("\n");
  if (mirror === "") throw new Error("Debian's packages need Debian, after apt-get update");
  return mirror;
}

/**
 * Downloads Debian 13 packages from this machine's mirror, unpacks them, and returns the root
 * folder. Nothing is installed on the system, and no package scripts are run.
 */
export async function unpackDebian(
  name: string,
  wanted: {
    readonly architecture: "amd64" | "arm64";
    readonly packages: readonly string[];
    readonly withDependencies?: boolean;
  },
): Promise<string> {
  const { architecture, packages, withDependencies = false } = wanted;
  const installed = await installOnce(name, "apt-get", async (folder) => {
    const mirror = await debianMirror();
    const state = join(folder, "apt");
    const archives = join(state, "archives");
    for (const part of ["lists", "archives"])
      mkdirSync(join(state, part, "partial"), { recursive: true });
    const keys = "/usr/share/keyrings/debian-archive-keyring.gpg";
    writeFileSync(join(state, "list"), `deb [signed-by=${keys}] ${mirror} ${debianRelease} main\n`);
    writeFileSync(join(state, "status"), "");
    const apt = [
      ...[`Dir::Etc::sourcelist=${state}/list`, "Dir::Etc::sourceparts=/dev/null"],
      ...[`Dir::State::lists=${state}/lists`, `Dir::State::status=${state}/status`],
      ...[`Dir::Cache=${state}`, `APT::Sandbox::User=${userInfo().username}`],
      ...[`APT::Architecture=${architecture}`, `APT::Architectures::=${architecture}`],
    ].flatMap((setting) => ["-o", setting]);
    await output(["apt-get", ...apt, "update"]);
    const download = withDependencies
      ? ["install", "--yes", "--download-only", "--no-install-recommends"]
      : ["download"];
    await output(["env", "-C", archives, "apt-get", ...apt, ...download, ...packages]);
    const root = join(folder, "root");
    for (const file of readdirSync(archives).filter((one) => one.endsWith(".deb")))
      await output(["dpkg-deb", "--extract", join(archives, file), root]);
    if (!existsSync(join(root, "lib"))) symlinkSync("usr/lib", join(root, "lib"));
    rmSync(state, { recursive: true });
  });
  return join(installed, "root");
}
