/**
 * `bun run verify installation`: follows a new user's first steps with each package manager.
 * Commands go through Bun's shell, so that the script works on Linux, macOS and Windows.
 */
import assert from "node:assert/strict";
import { lstatSync, readdirSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { pathToFileURL } from "node:url";
import { version } from "../../package.json";
import { currentPlatform } from "../../src/platform/run-executable.js";
import { programsIn } from "../shared/application.ts";
import { integer, parseCommandLine, pattern } from "../shared/command-line.ts";
import { temporaryFolder } from "../shared/leftovers.ts";
import { report } from "../shared/processes.ts";
import { output, root, say } from "../shared/programs.ts";

const { flags } = parseCommandLine({
  name: "verify installation",
  description: `Installs the package with npm, pnpm and Bun: from the current commit through a git URL, from built packages, and as
the library alone. It then starts a cluster, puts, gets and inspects a key, and runs the README's program. A package
manager that is not on the PATH is skipped. Exit code 1: a row has failed.`,
  flags: {
    only: pattern("the rows whose title matches"),
    "base-port": integer("first of five ports", { default: 35_961 }),
  },
});

type Words = readonly string[];

type Manager = {
  readonly name: string;
  readonly install: Words;
  /** The command prefix that runs an installed package's executable. */
  readonly execute: Words;
  readonly runtime: string;
  /** The flags that docs/reference/package.md recommends for installing from git. */
  readonly gitFlags?: Words;
};

const bun = process.execPath;
const gitUrl = `git+${pathToFileURL(root)}`;

const managers: readonly Manager[] = [
  {
    name: "npm",
    install: ["npm", "install"],
    execute: ["npm", "exec", "--offline", "--"],
    runtime: "node",
    gitFlags: ["--allow-git=root"],
  },
  {
    name: "pnpm",
    install: ["pnpm", "add"],
    execute: ["pnpm", "exec"],
    runtime: "node",
    gitFlags: [`--allow-build=rusty-boat@${gitUrl}`, "--allow-build=!msgpackr-extract"],
  },
  { name: "Bun", install: [bun, "add"], execute: [bun, "x", "--bun"], runtime: bun },
];

/**
 * An environment like a user's shell, without the variables set by `npm run` and without this
 * checkout's tools on the PATH.
 */
const userEnvironment = Object.fromEntries(
  Object.entries(process.env)
    .filter(([name]) => !/^npm_(?!config_(registry|cache|prefix)$)/i.test(name))
    .map(([name, value = ""]) => [name, /^path$/i.test(name) ? withoutCheckout(value) : value]),
);

function withoutCheckout(path: string): string {
  const folders = path.split(delimiter).filter((folder) => !folder.startsWith(root));
  return folders.join(delimiter);
}

async function run(folder: string, ...words: Words): Promise<string> {
  const command = Bun.$`${words}`.cwd(folder).env(userEnvironment);
  const { exitCode, stdout, stderr } = await command.quiet().nothrow();
  assert.equal(exitCode, 0, `${words.join(" ")} failed: ${stdout}${stderr}`);
  return stdout.toString();
}

/** Returns the total size of the files under `path`. Each hard link counts, and symlinks do not. */
function bytesIn(path: string): number {
  const stats = lstatSync(path);
  if (!stats.isDirectory()) return stats.isFile() ? stats.size : 0;
  return readdirSync(path).reduce((sum, name) => sum + bytesIn(join(path, name)), 0);
}

/** Creates a new project, installs the packages into it, and returns its folder. */
async function install(manager: Manager, words: Words): Promise<string> {
  const folder = temporaryFolder();
  writeFileSync(join(folder, "package.json"), "{}");
  writeFileSync(join(folder, "app.mjs"), programsIn("README.md")[0]!);
  const began = performance.now();
  await run(folder, ...manager.install, ...words);
  const seconds = Math.round((performance.now() - began) / 1000);
  const megabytes = (bytesIn(join(folder, "node_modules")) / 1e6).toFixed(1);
  say(`${manager.name} has installed ${megabytes} MB in ${seconds} s`);
  return folder;
}

async function useLibrary({ runtime }: Manager, folder: string): Promise<void> {
  assert.match(await run(folder, runtime, "app.mjs"), /only this process deploys now/);
}

async function useCommand({ execute }: Manager, folder: string): Promise<void> {
  const command = (line: string) => run(folder, ...execute, "rusty-boat", ...line.split(" "));
  assert.match(await command(`cluster up 5 --detach --base-port ${flags["base-port"]}`), /ready/);
  try {
    await command("client put greeting hello --timeout 60s");
    assert.equal((await command("client get greeting --timeout 60s")).trim(), "hello");
  } finally {
    await command("cluster down");
  }
  assert.match(await command("inspect data/node1.log"), /greeting/);
}

let builtPackages: Promise<{ library: string; executable: string }> | undefined;

async function buildPackages(): Promise<{ library: string; executable: string }> {
  const platform = currentPlatform();
  await output([bun, join(root, "scripts", "build", "release.ts"), platform, "--fast"]);
  const fileOf = (name: string): string => join(root, "dist", "release", `${name}-${version}.tgz`);
  return { library: fileOf("rusty-boat"), executable: fileOf(`rusty-boat-${platform}`) };
}

const packages = () => (builtPackages ??= buildPackages());

const libraryBytesMax = 10e6;

const sources: Readonly<Record<string, (manager: Manager) => Promise<void>>> = {
  async git(manager) {
    const folder = await install(manager, [...(manager.gitFlags ?? []), gitUrl]);
    await useLibrary(manager, folder);
    await useCommand(manager, folder);
  },
  async "built packages"(manager) {
    const { library, executable } = await packages();
    const folder = await install(manager, [library, executable]);
    await useLibrary(manager, folder);
    await useCommand(manager, folder);
  },
  async "the library alone"(manager) {
    const folder = await install(manager, [(await packages()).library]);
    assert.ok(bytesIn(join(folder, "node_modules")) <= libraryBytesMax, "the library is too large");
    await useLibrary(manager, folder);
  },
};

for (const manager of managers) {
  for (const [source, check] of Object.entries(sources)) {
    const title = `${manager.name}: ${source}`;
    if (flags.only?.test(title) === false) continue;
    const isInstalled = Bun.which(manager.install[0]!) !== null;
    await report(title, async () => (isInstalled ? check(manager) : "it is not installed"));
  }
}
