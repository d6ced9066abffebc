/**
 * Tests installation from a git URL with the real package managers. The repository is a copy of the
 * working tree, and the dependencies come from the machine's configured registry.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, existsSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import manifest from "../../../package.json";
import lockfile from "../../../package-lock.json";
import { entryPoints } from "../../../scripts/build/declarations.ts";
import { UserFolder } from "../../support/harness/installation.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacks, lacksProgram } from "../../support/harness/skip.ts";

const root = join(import.meta.dir, "../../..");
const folder = temporaryFolder();
const repository = join(folder, "repository");
const url = `git+file://${repository}`;
const bun = process.execPath;
const node = Bun.which("node") ?? "";

const isSkipped =
  ["git", "node", "npm"].some(lacksProgram) ||
  lacks("a git checkout", existsSync(join(root, ".git")));
const testInstallation = test.concurrent.skipIf(isSkipped);

/**
 * The environment of a user's shell, without the variables that `npm test` sets or this checkout's
 * tools on the PATH.
 */
const env = {
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^npm_(?!config_registry)/.test(name)),
  ),
  PATH: process.env["PATH"]!.split(":")
    .filter((path) => !path.includes("node_modules"))
    .join(":"),
  npm_config_prefer_offline: "true",
};

beforeAll(async () => {
  if (isSkipped) return;
  const files = await Bun.$`git ls-files -z --cached --others --exclude-standard`.cwd(root).text();
  for (const file of files.split("\0")) {
    if (file !== "" && existsSync(join(root, file)))
      cpSync(join(root, file), join(repository, file));
  }
  const author = ["-c", "user.name=test", "-c", "user.email=test@localhost"];
  // Turning off compression and deltas saves seconds on each clone.
  await Bun.$`git init -q && git config core.compression 0 && git config pack.window 0 && git add . && git ${author} commit -q --no-gpg-sign -m copy`
    .cwd(repository)
    .quiet();
});

afterAll(() => rmSync(folder, { recursive: true, force: true }));

// These entry points need their optional peer dependencies, so adapters.test.ts loads them instead.
const needsPeer = [
  "./opentelemetry",
  "./express-session",
  "./rate-limiter-flexible",
  "./socket.io",
];
const specifiers = Object.keys(entryPoints)
  .filter((entry) => !needsPeer.includes(entry))
  .map((entry) => `rusty-boat${entry.slice(1)}`);
const loadAll = `for (const name of ${JSON.stringify(specifiers)}) { require(name); import(name); }`;

test("the lockfile has a checksum for every package and no registry URLs", () => {
  // Skip the root and the workspace, which are folders in the repository.
  const packages = Object.entries(lockfile.packages).filter(
    ([path, entry]) => path.startsWith("node_modules/") && !("link" in entry),
  );
  expect(packages.length).toBeGreaterThan(Object.keys(manifest.dependencies).length);
  const wrong = packages.filter(([, entry]) => "resolved" in entry || !("integrity" in entry));
  expect(wrong.map(([path]) => path)).toEqual([]);
});

test("the root package.json exports every entry point of the library", () => {
  const entries = Object.keys(entryPoints);
  expect(Object.keys(manifest.exports)).toEqual([...entries, "./internal", "./package.json"]);
  expect(Object.keys(manifest.typesVersions["*"])).toEqual(
    entries.slice(1).map((entry) => entry.slice(2)),
  );
});

testInstallation("npm installs the CLI and the library from git", async () => {
  const user = new UserFolder(join(folder, "npm"), env);
  await user.call("npm", "install", "--allow-git=root", url);
  await user.call(node, "-e", loadAll);
  expect(readdirSync(join(user.path, "node_modules/rusty-boat/dist/library"))).toContain("types");
  await user.followReadme({
    command: ["npx", "rusty-boat"],
    runtime: node,
    basePort: await freePorts(),
  });
});

// This test builds twice and takes a minute of CPU time.
testInstallation("npm installs the CLI globally from git [soak]", async () => {
  const user = new UserFolder(join(folder, "global"), env);
  const prefix = join(folder, "prefix");
  await user.call("npm", "install", "--allow-git=root", "--global", `--prefix=${prefix}`, url);
  expect(await user.attempt(join(prefix, "bin", "rusty-boat"), "--version")).toEqual({
    ...{ exit: 0, stdout: `rusty-boat ${manifest.version}\n`, stderr: "" },
  });
  const library = new UserFolder(join(prefix, "lib"), env);
  await library.call(node, "-e", loadAll);
});

testInstallation(
  "if the installation skips the build script, the first command runs the build [soak]",
  async () => {
    const user = new UserFolder(join(folder, "bun"), env);
    await user.call(bun, "add", url);
    const installed = join(user.path, "node_modules", "rusty-boat");
    expect(existsSync(join(installed, "dist"))).toBe(false);
    await user.call(bun, "-e", loadAll);

    const onlyNode = new UserFolder(join(folder, "only-node"), { PATH: join(folder, "only-node") });
    const { exit, stderr } = await onlyNode.attempt(
      node,
      join(installed, manifest.bin["rusty-boat"]),
    );
    expect(exit).toBe(1);
    expect(stderr).toContain(`npm install --no-save bun@${manifest.devDependencies.bun}`);

    const command = [bun, "x", "--bun", "rusty-boat"];
    const versions = await Promise.all([1, 2].map(() => user.call(...command, "--version")));
    expect(versions).toEqual([1, 2].map(() => `rusty-boat ${manifest.version}\n`));
    await user.call(node, "-e", loadAll);
    await user.followReadme({ command, runtime: bun, basePort: await freePorts() });

    // Simulate a package that `npm pack` built on another platform.
    await Bun.write(join(installed, "dist", "platform"), "another-platform");
    expect((await user.attempt(...command, "--version")).stderr).toContain("built dist/rusty-boat");
  },
);
