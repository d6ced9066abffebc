/** The script `prepare`, which npm runs after `npm install` in a clone, before `npm pack`, and for an installation from git. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, realpathSync, renameSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { fail } from "../../src/platform/run-executable.js";
import { build, root } from "./source-package.js";

const { env } = process;
const npm = env["npm_execpath"] ?? "";

/**
 * To prepare a package from git, npm runs a second `npm install` in a temporary clone. That one inherits `--global`: it moves
 * aside the folder that the first is filling, and puts a link to the clone there, which is deleted a moment later. This undoes
 * it, and returns whether it had happened.
 */
function undoGlobalLink() {
  const prefix = env["npm_config_global_prefix"];
  if (env["_PACOTE_NO_PREPARE_"] === undefined || prefix === undefined) return false;
  const packages = join(prefix, process.platform === "win32" ? "" : "lib", "node_modules");
  const link = join(packages, "rusty-boat");
  if (!existsSync(link) || realpathSync(link) !== realpathSync(root)) return false;
  unlinkSync(link);
  const aside = readdirSync(packages).find((name) => /^\.rusty-boat-\w{8}$/.test(name));
  if (aside === undefined) mkdirSync(link);
  else renameSync(join(packages, aside), link);
  return true;
}

/**
 * Runs npm in the root of the repository, whatever flags the calling npm has passed on.
 * @param {...string} words
 */
function runNpm(...words) {
  const flags = ["--global=false", "--location=project", `--prefix=${root}`, "--no-dry-run"];
  const withoutScripts = ["--ignore-scripts", "--allow-scripts="];
  const { status } = spawnSync(process.execPath, [npm, ...words, ...flags, ...withoutScripts], {
    cwd: root,
    stdio: ["ignore", 2, 2],
  });
  if (status !== 0) fail(`rusty-boat cannot be built: npm ${words[0]} failed in ${root}`);
}

/** npm installs no dependencies before `npm pack`, nor in the clone of a global installation. */
function installBuildTools() {
  process.stderr.write("installing the tools for the build …\n");
  runNpm("ci", "--include=dev", "--include=optional");
}

/**
 * Whether a person has run `npm install` or `npm ci` in a clone. In the temporary clone of an
 * installation from git, npm or pnpm has set one of these variables.
 */
const isWorkingClone = () =>
  /^(install|ci)/.test(env["npm_command"] ?? "") &&
  !["_PACOTE_NO_PREPARE_", "npm_package_resolved", "PNPM_SCRIPT_SRC_DIR"].some(
    (name) => name in env,
  );

/**
 * To install from git, npm first installs all development dependencies, and no option prevents
 * that. So the test tools, which are most of them, are in a workspace that `.npmrc` turns off.
 */
function installTestTools() {
  process.stderr.write("installing the tools for the tests …\n");
  runNpm("install", "--workspaces", "--include-workspace-root", "--no-save");
}

// After the link is undone, the first npm runs this script again.
if (!undoGlobalLink()) {
  if (npm.endsWith("npm-cli.js")) {
    if (!existsSync(join(root, "node_modules"))) installBuildTools();
    if (isWorkingClone()) installTestTools();
  }
  await build();
}
