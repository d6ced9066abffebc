/**
 * The `prepare` script. npm runs it after `npm install` in a clone, before `npm pack`, and when it
 * installs the package from git.
 */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, realpathSync, renameSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { fail } from "../../src/platform/run-executable.js";
import { build, root } from "./source-package.js";

const { env } = process;
const npm = env["npm_execpath"] ?? "";

/**
 * Repairs a side effect of a global install from git. Returns true if a repair was needed.
 *
 * To prepare a package from git, npm runs a second `npm install` in a temporary clone, which
 * inherits `--global`. The inner install moves aside the folder that the outer install is filling,
 * and replaces it with a symlink to the clone. The clone is then deleted, which would leave a
 * dangling link.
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
 * Runs npm in the repository root, overriding any flags inherited from the calling npm.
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

/**
 * Installs the dependencies needed for the build. npm does not install them before `npm pack`, or
 * in the temporary clone of a global install.
 */
function installBuildTools() {
  process.stderr.write("installing the tools for the build …\n");
  runNpm("ci", "--include=dev", "--include=optional");
}

/**
 * Returns true if a developer ran `npm install` or `npm ci` in their own clone. In the temporary
 * clone of an install from git, npm or pnpm sets one of the environment variables listed here.
 */
const isWorkingClone = () =>
  /^(install|ci)/.test(env["npm_command"] ?? "") &&
  !["_PACOTE_NO_PREPARE_", "npm_package_resolved", "PNPM_SCRIPT_SRC_DIR"].some(
    (name) => name in env,
  );

/**
 * Installs the test tools, which live in a workspace that `.npmrc` disables. They make up most of
 * the dev dependencies, and npm always installs all dev dependencies when it installs from git.
 */
function installTestTools() {
  process.stderr.write("installing the tools for the tests …\n");
  runNpm("install", "--workspaces", "--include-workspace-root", "--no-save");
}

// If the link had to be undone, skip the build, because the outer npm runs this script again.
if (!undoGlobalLink()) {
  if (npm.endsWith("npm-cli.js")) {
    if (!existsSync(join(root, "node_modules"))) installBuildTools();
    if (isWorkingClone()) installTestTools();
  }
  await build();
}
