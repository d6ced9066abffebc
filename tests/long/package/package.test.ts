/**
 * Installs the npm package into an empty folder, and runs the documented examples on every
 * available runtime and test runner.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import {
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { entryPoints } from "../../../scripts/build/declarations.ts";
import { embeddedExamples } from "../../../scripts/shared/application.ts";
import { buildLibrary } from "../../../scripts/shared/programs.ts";
import { listByteResults } from "../../support/harness/byte-results.ts";
import { examplesIn, libraryProgram } from "../../support/harness/examples.ts";
import { UserFolder } from "../../support/harness/installation.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  executable,
  RealCluster,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { trials } from "../../support/harness/result-buffers.ts";
import { lacks, lacksProgram } from "../../support/harness/skip.ts";

const root = join(import.meta.dir, "../../..");
const folder = temporaryFolder();
const basePort = await freePorts();

/** Installs a program from npm. Returns its path, or null if the installation fails. */
const install = (name: string, program = name.replace(/@.*/, "")): string | null => {
  const { success } = Bun.spawnSync([process.execPath, "add", "--trust", name], { cwd: folder });
  return lacks(`${name} from npm`, success) ? null : join(folder, "node_modules", ".bin", program);
};

writeFileSync(join(folder, "package.json"), '{ "type": "module" }');
const node = lacksProgram("node") ? null : Bun.which("node");
const vitest = node === null ? null : install("vitest@5.1.2");
const jest = node === null ? null : install("jest@30.5.2");
const esbuild = node === null ? null : install("esbuild@0.28.2");
const publint = node === null ? null : install("publint@0.3.25");
const attw = node === null ? null : install("@arethetypeswrong/cli@0.18.6", "attw");
const deno = install("deno@2.9.10");

async function run(command: readonly string[], env: Record<string, string> = {}): Promise<string> {
  const options = {
    cwd: folder,
    env: { ...process.env, ...env },
    stdout: "pipe",
    stderr: "pipe",
  } as const;
  const child = Bun.spawn([...command], options);
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  const exit = await child.exited;
  expect({ exit, output: exit === 0 ? "" : stdout + stderr }).toEqual({ exit: 0, output: "" });
  return stdout + stderr;
}

/** Compiles a TypeScript program to a JavaScript file. */
async function writeProgram(file: string, typescript: string): Promise<void> {
  const source = join(folder, file.replace(/js$/, "ts"));
  writeFileSync(source, typescript);
  await Bun.build({
    ...{ entrypoints: [source], outdir: folder, target: "node", packages: "external" },
  });
  rmSync(source);
}

beforeAll(async () => {
  await buildLibrary();
  await run([
    process.execPath,
    "pm",
    "pack",
    "--destination",
    folder,
    "--cwd",
    join(root, "dist", "library"),
  ]);
  await run([process.execPath, "add", ...new Bun.Glob("*.tgz").scanSync(folder)]);
  // Add the optional peer dependencies. A link lets express-session find its own dependencies.
  const peer = join("node_modules", "@opentelemetry", "api");
  cpSync(join(root, peer), join(folder, peer), { recursive: true });
  for (const name of ["express-session", "rate-limiter-flexible", "socket.io-adapter"])
    symlinkSync(join(root, "node_modules", name), join(folder, "node_modules", name), "junction");
  await writeProgram("library.js", await libraryProgram());
});

afterAll(() => rmSync(folder, { recursive: true, force: true }));

test("docs/reference lists every export with its comment, every command and every metric", async () => {
  await run([process.execPath, join(root, "scripts", "build", "reference.ts"), "--check"]);
});

test("the package contains every page of the manual", () => {
  const pages = [...new Bun.Glob("docs/**/*.md").scanSync(root), "README.md", "CHANGELOG.md"];
  const installed = join(folder, "node_modules", "rusty-boat");
  expect(pages.filter((page) => !existsSync(join(installed, page)))).toEqual([]);
});

const runtimes = [
  ["Node.js", node === null ? null : [node]],
  ["Bun", [process.execPath]],
  ["Deno", deno === null ? null : [deno, "run", "-A"]],
] as const;

for (const [name, command] of runtimes) {
  test.skipIf(command === null)(`the library examples run on ${name}`, async () => {
    const output = await run([...command!, "library.js"]);
    expect(output).toContain("only this process deploys now");
    expect(output).toContain("worker-1 false");
    expect(output).toContain("condition-failed");
    expect(output).toContain("put config/color");
    expect(output).toContain("seats left: 99");
    expect(output).toMatch(/^(blue|green) \d+ true$/m);
    expect(output).toContain('{"waiting":0,"delayed":1,"running":0,"failed":0}');
    expect(output).toContain("allowed: true 99 0");
    expect(output).toContain("red color");
    expect(output).toContain("reloaded: true");
    expect(output).toContain("held: true false");
    expect(output).toContain("held in shop: true");
  });
}

for (const [name, command] of runtimes) {
  test.skipIf(command === null)(
    `\`cacheMemoryBytes\` bounds the heap on ${name}`,
    async () => {
      cpSync(join(root, "tests/support/harness/cache-heap.ts"), join(folder, "cache-heap.ts"));
      const flags = { "Node.js": ["--expose-gc"], Bun: [], Deno: ["--v8-flags=--expose-gc"] }[name];
      const shares = JSON.parse(await run([...command!, ...flags, "cache-heap.ts"]));
      // The measurement includes a few buffers of the client itself.
      expect(Object.entries(shares).filter(([, share]) => share > 1.03 || share < 0.3)).toEqual([]);
    },
    180_000,
  );
}

test("every public call that returns bytes has a trial of its buffers", async () => {
  const built = join(root, "dist", "library");
  const files = Object.values(entryPoints).map((path) => join(built, `${path}.d.ts`));
  const withoutTrial = [
    // The type of `isHeld` allows a condition on a value, but it compares a revision.
    ...["Boat#elect", "Boat#lock", "Boat#semaphore", "Lock#isHeld"],
    // Socket.IO's adapter passes the bytes of a subscription on. Its own tests cover the decoding.
    "createAdapter",
  ];
  const names = await listByteResults(built, files);
  expect(names).toEqual([...Object.keys(trials), ...withoutTrial].sort());
});

for (const [at, [name, command]] of runtimes.entries()) {
  test.skipIf(command === null)(`no result shares its buffer on ${name}`, async () => {
    const address = `127.0.0.1:${basePort + 26 + at}`;
    await writeProgram(
      "buffers.js",
      `import { connect } from "rusty-boat";
      import { open } from "rusty-boat/embedded";
      import { testCluster } from "rusty-boat/testing";
      import { findSharedBuffers } from ${JSON.stringify(join(root, "tests/support/harness/result-buffers.ts"))};
      const timeoutMs = 60_000;
      const cluster = await testCluster({ nodes: 1 });
      const clients = {
        testCluster: await cluster.connect(),
        open: await open({ data: "buffers-${at}", listen: "${address}", insecure: true, timeoutMs, log() {} }),
        connect: await connect({ nodes: "${address}", timeoutMs }),
      };
      for (const [setup, client] of Object.entries(clients)) {
        const boat = client.namespace(setup + "/");
        console.log(setup, JSON.stringify(await findSharedBuffers(boat, boat)));
      }
      for (const client of Object.values(clients).reverse()) await client.dispose();
      cluster.close();`,
    );
    expect(await run([...command!, "buffers.js"])).toBe("testCluster []\nopen []\nconnect []\n");
  });
}

test.skipIf(node === null)("the tutorial runs in an empty folder", async () => {
  await buildExecutable();
  // The package is installed in the parent folder.
  const env = { ...process.env, RUSTY_BOAT_BASE_PORT: `${basePort + 31}` };
  await new UserFolder(join(folder, "tutorial"), env).followTutorial([executable]);
});

const tarball = (): string => [...new Bun.Glob("*.tgz").scanSync(folder)][0]!;

test.skipIf(publint === null)("publint finds no problems", async () => {
  expect(await run([publint!, "--strict", tarball()])).toContain("All good");
});

test.skipIf(attw === null)("the types resolve under node10, node16 and bundler", async () => {
  // Only the adapters import the internal entry point, so it has no types.
  const flags = ["--no-definitely-typed", "--exclude-entrypoints=./internal"];
  expect(await run([attw!, tarball(), ...flags])).toContain("No problems found");
});

test("a client from a CommonJS module has the type that an ES module expects", async () => {
  writeFileSync(join(folder, "opens.cts"), 'export { connect } from "rusty-boat";');
  writeFileSync(
    join(folder, "uses.mts"),
    `import type { Boat } from "rusty-boat";
    import driver from "rusty-boat/unstorage";
    import { connect } from "./opens.cjs";
    const boat: Boat = await connect();
    driver({ boat });
    // @ts-expect-error
    boat.put(1);`,
  );
  const tsc = [process.execPath, join(root, "node_modules", ".bin", "tsc"), "--noEmit", "--strict"];
  expect(await run([...tsc, "--module", "node16", "--target", "esnext", "uses.mts"])).toBe("");
});

const sameClasses = `
  import assert from "node:assert/strict";
  import { createRequire } from "node:module";
  const require = createRequire(import.meta.url);
  const required = {};
  for (const entry of ${JSON.stringify(Object.keys(entryPoints))}) {
    const name = "rusty-boat" + entry.slice(1);
    required[entry] = require(name);
    assert.deepEqual(Object.keys(required[entry]).sort(), Object.keys(await import(name)).sort());
  }
  const library = await import("rusty-boat");
  for (const [name, value] of Object.entries(library)) {
    assert.equal(require("rusty-boat")[name], value);
    assert.equal(value.name, name);
  }
  const cluster = await required["./testing"].testCluster();
  const boat = await cluster.connect();
  await assert.rejects(boat.put("key", "value", { ifRevision: 7 }), library.ConditionFailedError);
  cluster.close();
  console.log(require("rusty-boat/package.json").name);`;

for (const [name, command] of runtimes) {
  test.skipIf(command === null)(
    `import and require return the same classes on ${name}`,
    async () => {
      writeFileSync(join(folder, "same-classes.js"), sameClasses);
      expect(await run([...command!, "same-classes.js"])).toBe("rusty-boat\n");
    },
  );
}

test.skipIf(node === null).each([
  [{ node: "25.9.0" }, "rusty-boat needs Node.js >=26\n"],
  [{ node: "26.0.0" }, ""],
  [{ node: "24.2.0", deno: "2.5.0" }, ""],
])("the runtime %j is checked at startup", async (versions, output) => {
  const program = `Object.defineProperty(process, "versions", { value: ${JSON.stringify(versions)} });
    try { require("rusty-boat"); } catch (error) { console.log(error.message); }`;
  expect(await run([node!, "-e", program])).toBe(output);
});

test.skipIf(esbuild === null)("an application bundled as an ES module runs", async () => {
  const flags = ["--bundle", "--platform=node", "--format=esm", "--outfile=bundled.js"];
  await run([esbuild!, ...flags, "library.js"]);
  expect(await run([node!, "bundled.js"])).toContain("only this process deploys now");
});

test.skipIf(esbuild === null)(
  "an embedded node keeps its data across Node.js, Bun and a bundle",
  async () => {
    const program = "embedded.js";
    writeFileSync(join(folder, program), embeddedExamples()[0]!);
    const flags = ["--bundle", "--platform=node", "--format=esm", "--outfile=bundled/app.js"];
    await run([esbuild!, ...flags, program]);
    expect(await run([node!, program])).toBe("start number 1\n");
    expect(await run([process.execPath, program])).toBe("start number 2\n");
    expect(await run([node!, "bundled/app.js"])).toBe("start number 3\n");
    expect(await run([process.execPath, "bundled/app.js"])).toBe("start number 4\n");
  },
);

test.skipIf(node === null)("an embedded node runs under node --watch", async () => {
  writeFileSync(join(folder, "watched.js"), embeddedExamples()[0]!.replace("./state", "./watched"));
  const child = Bun.spawn([node!, "--watch", "watched.js"], { cwd: folder });
  let text = "";
  for await (const chunk of child.stdout) {
    text += Buffer.from(chunk).toString();
    if (/(Completed|Failed) running/.test(text)) break;
  }
  child.kill();
  await child.exited;
  expect(text).toMatch(/start number 1\n.*Completed running/s);
});

/** A program that prints how many modules with the worker's code the main thread has loaded. */
const countsWorkerModules = (data: string): string => `
  require("rusty-boat/embedded").open({ data: "${data}" }).then(async (boat) => {
    await boat.dispose();
    console.log(Object.keys(require.cache).filter((path) => path.includes("embedded-worker")).length);
  });`;

for (const [name, runtime] of Object.entries({ Bun: process.execPath, "Node.js": node }))
  test.skipIf(runtime === null)(
    `on ${name}, the application does not load the embedded worker's code as a string`,
    async () => {
      expect(await run([runtime!, "-e", countsWorkerModules("from-file")])).toBe("0\n");
    },
  );

test("the BullMQ adapter does not bundle the protocol or the store", () => {
  const adapter = join(folder, "node_modules", "rusty-boat", "adapters", "bullmq.cjs");
  const modules = readFileSync(adapter, "utf8").match(/^\/\/ \S+$/gm)!;
  expect(modules).toContain("// src/adapters/bullmq.ts");
  expect(modules.filter((path) => /node_modules|src\/(protocol|store)\//.test(path))).toEqual([]);
});

test("the package contains the embedded worker's code for Node.js once", () => {
  const installed = join(folder, "node_modules", "rusty-boat");
  const files = readdirSync(installed).filter((file) => file.startsWith("embedded-worker"));
  const hasCode = (file) => readFileSync(join(installed, file), "utf8").includes("class HeldNode");
  expect(files.filter(hasCode)).toEqual(["embedded-worker.cjs"]);
});

test.skipIf(node === null)(
  "the embedded worker starts after a minifier has rewritten the module with its code",
  async () => {
    const application = temporaryFolder();
    const copy = join(application, "node_modules", "rusty-boat");
    cpSync(join(folder, "node_modules", "rusty-boat"), copy, {
      recursive: true,
      dereference: true,
    });
    const module = join(copy, "embedded-worker.cjs");
    writeFileSync(module, `module.exports=${JSON.stringify(require(module))}`);
    const program = join(application, "main.cjs");
    writeFileSync(program, countsWorkerModules("rewritten"));
    expect(await run([node!, program])).toBe("0\n");
  },
);

test.skipIf(node === null)(
  "if the package is in an archive, the embedded worker starts from the string",
  async () => {
    const inArchive = 'require("node:fs").statfsSync = () => { throw new Error("ENOTDIR"); };';
    expect(await run([node!, "-e", inArchive + countsWorkerModules("from-string")])).toBe("1\n");
  },
);

test("on Bun, two embedded nodes elect a leader while the third node's port is closed", async () => {
  const program = `const { open } = require("rusty-boat/embedded");
    const peers = [1, 2, 3].map((id) => id + "=127.0.0.1:" + (${basePort + 20} + id)).join();
    const options = { data: "three", peers, insecure: true, heartbeatMs: 20, electionMs: 200, timeoutMs: 30000 };
    const start = (id) => open({ ...options, id });
    const first = await Promise.all([1, 2, 3].map(start));
    await first[0].put("key", "value");
    await Promise.all(first.map((boat) => boat.dispose()));
    const again = await Promise.all([2, 3].map(start));
    console.log((await again[0].get("key")).text());
    for (const boat of again) boat.close();`;
  expect(await run([process.execPath, "-e", program])).toBe("value\n");
});

const runners = [
  { name: "node --test", module: "node:test", command: node === null ? null : [node, "--test"] },
  { name: "bun test", module: "bun:test", command: [process.execPath, "test", "--timeout=60000"] },
  {
    name: "Vitest",
    module: "vitest",
    command: vitest === null ? null : [vitest, "run", "--reporter=verbose", "--testTimeout=60000"],
  },
] as const;

for (const { name, module, command } of runners) {
  test.skipIf(command === null)(`testCluster works under ${name}`, async () => {
    const examples = await examplesIn("guides/testing.md");
    const files = examples.map((_, at) => `./${module.replace(":", "-")}-${at}.test.js`);
    for (const [at, code] of examples.entries())
      await writeProgram(files[at]!, code.replace("node:test", module));
    const output = await run([...command!, ...files]);
    expect(output).toContain("no visit is lost or counted twice");
    expect(output).toContain("a worker that was paused does not overwrite newer work");
  });
}

test.skipIf(jest === null)("testCluster works under Jest without flags", async () => {
  writeFileSync(
    join(folder, "simulated.test.cjs"),
    `const { ConditionFailedError } = require("rusty-boat");
    const { testCluster } = require("rusty-boat/testing");
    jest.setTimeout(60000);
    test("a counter survives its leader", async () => {
      const cluster = await testCluster();
      const boat = await cluster.connect();
      await cluster.killLeader();
      expect(await boat.increment("visits")).toBe(1);
      await boat.put("bytes", new Uint8Array([104, 105]));
      expect((await boat.get("bytes")).text()).toBe("hi");
      await expect(boat.put("key", "value", { ifRevision: 7 })).rejects.toThrow(ConditionFailedError);
      cluster.close();
    });
    test("a missing data/cluster.json is no error", async () => {
      const connecting = require("rusty-boat").connect({ secretFile: "missing" });
      await expect(connecting).rejects.toThrow("the secret file missing cannot be read");
    });`,
  );
  expect(await run([jest!, "simulated.test.cjs"])).toContain("2 passed");
});

test.skipIf(node === null)(
  "on Node.js, a datagram sent just before its socket is closed still arrives",
  async () => {
    await writeProgram(
      "datagram.js",
      `import { openUdpSocket } from ${JSON.stringify(join(root, "src/platform/packaged/dgram-socket.ts"))};
      const local = { host: "127.0.0.1", port: 0 };
      const onDatagram = () => {
        console.log("received");
        receiver.close();
      };
      const receiver = await openUdpSocket(local, { onDatagram });
      const sender = await openUdpSocket(local, { onDatagram });
      sender.send([{ to: receiver.address, bytes: new Uint8Array(1) }]);
      sender.close();`,
    );
    expect(await run([node!, "datagram.js"])).toContain("received");
  },
);

test.skipIf(node === null)("the package talks to real nodes on Node.js", async () => {
  await buildExecutable();
  const cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
  try {
    const [example = ""] = await examplesIn("reference/package.md");
    await writeProgram("real.js", example);
    const env = {
      RUSTY_BOAT_URL: `127.0.0.1:${basePort}`,
      RUSTY_BOAT_SECRET_FILE: cluster.secretFile,
    };
    for (const [, command] of runtimes) {
      if (command === null) continue;
      expect(await run([...command, "real.js"], env)).toContain("only this process deploys now");
    }
    if (jest === null) return;
    writeFileSync(
      join(folder, "real.test.cjs"),
      `jest.setTimeout(60000);
        test("reads", async () => {
          const boat = await require("rusty-boat").connect();
          expect((await boat.get("config/color")).text()).toBe("blue");
          boat.close();
        });`,
    );
    expect(await run([jest, "real.test.cjs"], env)).toContain("1 passed");
  } finally {
    await cluster.destroy();
  }
});

test("a test cluster runs under fake timers that were installed before its import", async () => {
  const program = `(await import("node:test")).mock.timers.enable();
    const cluster = await (await import("rusty-boat/testing")).testCluster();
    console.log(await (await cluster.connect()).increment("visits"));
    cluster.close();`;
  expect(await run([node!, "--no-warnings", "--input-type=module", "-e", program])).toBe("1\n");
});

test("the launcher says why a hangup has stopped its command", async () => {
  const launcher = join(import.meta.dir, "../../../src/platform/run-executable.js");
  const program = `import(process.argv[1]).then(({ runExecutable }) => {
    runExecutable("sleep");
    process.kill(process.pid, "SIGHUP");
  })`;
  const { exitCode, stderr } = await Bun.$`${node} -e ${program} ${launcher} 600`.quiet().nothrow();
  expect([exitCode, `${stderr}`]).toEqual([129, expect.stringMatching(/SIGHUP.*nohup: sleep/)]);
});
