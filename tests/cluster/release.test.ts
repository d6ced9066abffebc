/**
 * The packages of a release, as a new user gets them: from an npm registry, into an empty folder, with Node.js or Bun alone.
 * The registry is on the loopback interface.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { temporaryFolder } from "../harness/real-cluster.ts";

const root = join(import.meta.dir, "../..");
const release = join(root, "dist", "release");
const folder = temporaryFolder();
const node = Bun.which("node");

let registry: Bun.Server<undefined>;

beforeAll(async () => {
  const platform = `${process.platform}-${process.arch}`;
  const built = Bun.spawnSync([process.execPath, "scripts/release.ts", platform], { cwd: root });
  expect({ success: built.success, stderr: `${built.stderr}` }).toMatchObject({ success: true });
  registry = await serveRegistry();
});

afterAll(async () => {
  await registry?.stop(true);
  rmSync(folder, { recursive: true, force: true });
});

/** Serves the packages in dist/release. */
async function serveRegistry(): Promise<Bun.Server<undefined>> {
  const documents = new Map<string, object>();
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch({ url }) {
      const path = decodeURIComponent(new URL(url).pathname.slice(1));
      if (path.endsWith(".tgz")) return new Response(Bun.file(join(release, path)));
      const document = documents.get(path);
      return document === undefined
        ? Response.json({ error: "not found" }, { status: 404 })
        : Response.json(document);
    },
  });
  for (const file of readdirSync(release).filter((name) => name.endsWith(".tgz"))) {
    const bytes = await Bun.file(join(release, file)).bytes();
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

type Child = Bun.Subprocess<"ignore", "pipe", "inherit">;

/** Resolves when a process has printed the text. The rest is read too, because a closed pipe ends the process. */
function printed(child: Child, text: string): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  void (async () => {
    let output = "";
    for await (const chunk of child.stdout.pipeThrough(new TextDecoderStream())) {
      output += chunk;
      if (output.includes(text)) resolve();
    }
    reject(new Error(`no "${text}" in: ${output}`));
  })();
  return promise;
}

test("the library is smaller than 300 KB", () => {
  const library = readdirSync(release).find((name) => /^rusty-boat-\d/.test(name)) ?? "";
  expect(Bun.file(join(release, library)).size).toBeLessThan(300_000);
});

const bun = process.execPath;
const users = [
  {
    ...{ name: "Node.js", path: dirname(node ?? ""), basePort: 17_500 },
    ...{ install: ["npm", "install"], execute: ["npx"], run: ["node"] },
  },
  {
    ...{ name: "Bun", path: dirname(bun), basePort: 17_510 },
    ...{ install: [bun, "add"], execute: [bun, "x"], run: [bun] },
  },
];

for (const { name, path, basePort, install, execute, run } of users) {
  const isSkipped = name === "Node.js" && node === null;
  const reason = isSkipped ? ": skipped, it is not installed" : "";
  test.skipIf(isSkipped)(
    `the README's example survives its leader on ${name}${reason}`,
    async () => {
      const cwd = join(folder, name);
      mkdirSync(cwd);
      const env = {
        ...{ HOME: cwd, PATH: `${path}:/usr/bin:/bin`, npm_config_registry: `${registry.url}` },
      };
      // `detached` starts a new process group, which gets SIGINT as from a terminal.
      const start = (...words: string[]): Child =>
        Bun.spawn(words, { cwd, env, detached: true, stdin: "ignore", stdout: "pipe" });
      const call = async (...words: string[]): Promise<string> => {
        const child = start(...words);
        const output = await child.stdout.text();
        expect({ words, exit: await child.exited }).toEqual({ words, exit: 0 });
        return output;
      };
      await call(...install, "rusty-boat");
      const boat = [...execute, "rusty-boat"];
      const cluster = start(...boat, "cluster", "up", "3", `--base-port=${basePort}`);
      try {
        await printed(cluster, "ready ");
        const readme = await Bun.file(join(root, "README.md")).text();
        await Bun.write(join(cwd, "example.mjs"), /```js\n([\s\S]*?)```/.exec(readme)?.[1] ?? "");
        const example = start(...run, "example.mjs");
        await printed(example, "fencing token");
        const { leader } = JSON.parse(await call(...boat, "cluster", "status", "--json"));
        await call(...boat, "cluster", "kill", `${leader}`);
        expect(await example.exited).toBe(0);
      } finally {
        process.kill(-cluster.pid, "SIGINT");
      }
      await cluster.exited;
    },
  );
}
