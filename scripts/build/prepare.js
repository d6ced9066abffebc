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

/** npm installs no dependencies before `npm pack`, nor in the clone of a global installation. */
function installDependencies() {
  process.stderr.write("installing the tools for the build …\n");
  const words = [
    ...["ci", "--global=false", "--location=project", `--prefix=${root}`, "--no-dry-run"],
    ...["--include=dev", "--include=optional", "--ignore-scripts", "--allow-scripts="],
  ];
  const { status } = spawnSync(process.execPath, [npm, ...words], {
    cwd: root,
    stdio: ["ignore", 2, 2],
  });
  if (status !== 0) fail(`rusty-boat cannot be built: npm ci failed in ${root}`);
}

// After the link is undone, the first npm runs this script again.
if (!undoGlobalLink()) {
  if (npm.endsWith("npm-cli.js") && !existsSync(join(root, "node_modules"))) installDependencies();
  await build();
}
