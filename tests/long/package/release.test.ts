/**
 * Installs the release packages the way a new user would, into an empty folder and with only
 * Node.js or Bun available. The test runs its own registry on the loopback interface.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, readdirSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { version } from "../../../package.json";
import { currentPlatform } from "../../../src/platform/run-executable.js";
import { UserFolder } from "../../support/harness/installation.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const root = join(import.meta.dir, "../../..");
const folder = temporaryFolder();
/**
 * The packages built without `--for-registry`. This is a copy, because one test rebuilds
 * dist/release.
 */
const release = join(folder, "release");
const built = join(root, "dist", "release");
const node = lacksProgram("node") ? null : Bun.which("node");
const bun = process.execPath;
const platform = currentPlatform();
const libraryFile = `rusty-boat-${version}.tgz`;
const executableFile = `rusty-boat-${platform}-${version}.tgz`;

function buildPackages(...flags: string[]): void {
  const { success, stderr } = Bun.spawnSync(
    [bun, "scripts/build/release.ts", platform, "--fast", ...flags],
    {
      cwd: root,
    },
  );
  expect({ success, stderr: `${stderr}` }).toMatchObject({ success: true });
}

beforeAll(() => {
  buildPackages();
  cpSync(built, release, { recursive: true });
});

afterAll(() => rmSync(folder, { recursive: true, force: true }));

/**
 * Starts a registry that serves the `published` files from dist/release, and records the requested
 * package names in `lookups`.
 */
async function serveRegistry(
  published: readonly string[],
  lookups: string[],
): Promise<Bun.Server<undefined>> {
  const documents = new Map<string, object>();
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch({ url }) {
      const path = decodeURIComponent(new URL(url).pathname.slice(1));
      if (path.endsWith(".tgz")) return new Response(Bun.file(join(built, path)));
      lookups.push(path);
      const document = documents.get(path);
      return document === undefined
        ? Response.json({ error: "not found" }, { status: 404 })
        : Response.json(document);
    },
  });
  for (const file of published) {
    const bytes = await Bun.file(join(built, file)).bytes();
    const files = await new Bun.Archive(bytes).files();
    const manifest = JSON.parse((await files.get("package/package.json")?.text()) ?? "");
    const { name, version } = manifest;
    const integrity = `sha512-${new Bun.CryptoHasher("sha512").update(bytes).digest("base64")}`;
    const dist = { integrity, tarball: `${server.url}${file}` };
    const versions = { [version]: { ...manifest, dist } };
    documents.set(name, { name, versions, "dist-tags": { latest: version } });
  }
  return server;
}

/** Creates a user who has only the given runtime and registry. */
function createUser(name: string, options: { runtime: string; registry: URL }): UserFolder {
  const path = join(folder, name);
  return new UserFolder(path, {
    ...{ HOME: path, PATH: `${dirname(options.runtime)}:/usr/bin:/bin` },
    ...{ npm_config_registry: `${options.registry}`, npm_config_audit: "false" },
  });
}

const isOurName = (name: string): boolean => name.includes("rusty-boat");

test("the library is smaller than 3.5 MB when packed", () => {
  expect(readdirSync(release).sort()).toEqual(["SHA256SUMS", libraryFile, executableFile]);
  expect(Bun.file(join(release, libraryFile)).size).toBeWithin(1_500_000, 3_500_000);
});

const users = [
  {
    ...{ name: "npm", runtime: node, basePort, execute: ["npx"] },
    ...{ install: ["npm", "install"], reinstall: ["npm", "ci"] },
  },
  {
    ...{ name: "Bun", runtime: bun, basePort: basePort + 10, execute: [bun, "x"] },
    ...{ install: [bun, "add"], reinstall: [bun, "install", "--frozen-lockfile"] },
  },
];

for (const { name, runtime, basePort, install, reinstall, execute } of users) {
  test.concurrent.skipIf(runtime === null)(
    `${name} installs the tarballs and reinstalls them from its lockfile without looking up our packages in the registry`,
    async () => {
      const lookups: string[] = [];
      await using registry = await serveRegistry([], lookups);
      const user = createUser(name, { runtime: runtime!, registry: registry.url });
      const command = [...execute, "rusty-boat"];
      await user.call(...install, join(release, libraryFile));
      expect(await user.attempt(...command, "--version")).toMatchObject({
        ...{ exit: 1, stderr: expect.stringContaining(`npm install ./${executableFile}`) },
      });
      await user.call(...install, join(release, executableFile));
      rmSync(join(user.path, "node_modules"), { recursive: true });
      await user.call(...reinstall);
      await user.followReadme({ command, runtime: runtime!, basePort });
      expect(lookups.filter(isOurName)).toEqual([]);

      const manifest = join(user.path, "node_modules", "@rusty-boat", platform, "package.json");
      rmSync(manifest);
      await Bun.write(manifest, '{ "version": "0.0.1" }');
      expect((await user.attempt(...command, "--version")).stderr).toContain("has version 0.0.1");
    },
  );
}

test.skipIf(node === null)(
  "when built for a registry, the library pulls in the executable and depends only on the platforms that were built [soak]",
  async () => {
    buildPackages("--for-registry");
    const lookups: string[] = [];
    await using registry = await serveRegistry([libraryFile, executableFile], lookups);
    const user = createUser("registry", { runtime: node!, registry: registry.url });
    await user.call("npm", "install", "rusty-boat");
    expect(await user.call("npx", "rusty-boat", "--version")).toContain(version);
    expect(new Set(lookups.filter(isOurName))).toEqual(
      new Set(["rusty-boat", `@rusty-boat/${platform}`]),
    );
  },
);
