/** Compiles the files in docs/guides/nestjs.md, and runs them on Node.js with the real packages. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "bun:test";
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { examplesIn } from "../../support/harness/examples.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { startExample } from "../../support/harness/running-example.ts";
import { lacksPosix, lacksProgram } from "../../support/harness/skip.ts";

const folder = temporaryFolder();
const quiet = { timeoutMs: 60_000, log() {} };

/** An application that receives SIGTERM while a job runs. The job then still needs the client. */
const main = `// main.ts
  import { NestFactory } from "@nestjs/core";
  import { setTimeout } from "node:timers/promises";
  import { BOAT } from "./jobs.module.js";
  import { Mailer, MailModule, SignupService } from "./mail.module.js";
  const app = await NestFactory.createApplicationContext(MailModule, { logger: ["error"] });
  app.enableShutdownHooks();
  app.get(Mailer).send = async (to, subject) => {
    process.kill(process.pid, "SIGTERM");
    await setTimeout(200);
    await app.get(BOAT).put(subject, to);
  };
  await app.get(SignupService).signUp("ann");`;

/** An application that only starts, and then works until it receives SIGTERM. */
const server = `// server.ts
  import { NestFactory } from "@nestjs/core";
  import { MailModule } from "./mail.module.js";
  const app = await NestFactory.createApplicationContext(MailModule, { logger: ["error"] });
  app.enableShutdownHooks();
  console.log("started");`;

/**
 * A rolling deployment. The guide's application is the old release, and receives jobs with a name
 * that only the new release knows. The new worker starts after a minute.
 */
const rolling = `// rolling.ts
  import { Test } from "@nestjs/testing";
  import { testCluster } from "rusty-boat/testing";
  import { BOAT } from "./jobs.module.js";
  import { Mailer, MailModule } from "./mail.module.js";
  const cluster = await testCluster({ nodes: 1 });
  const sent: string[] = [];
  const warnings = new Set<string>();
  console.warn = (text) => warnings.add(text);
  const old = await Test.createTestingModule({ imports: [MailModule] })
    .overrideProvider(BOAT).useValue(await cluster.connect())
    .overrideProvider(Mailer).useValue({ send: async (to: string) => void sent.push(to) })
    .compile();
  await old.init();
  const mail = (await cluster.connect()).queue<{ to: string }>("mail");
  await mail.addMany(Array.from({ length: 60 }, (_, at) => ({ name: "invoice", data: { to: "user " + at } })));
  await mail.add({ to: "ann" }, { name: "welcome" });
  await cluster.advance("1m");
  const sentByOld = [...sent];
  const attempts = new Set<number>();
  await mail.work(({ data, attempt }) => {
    sent.push(data.to);
    attempts.add(attempt);
  });
  await cluster.advance("30s");
  await old.close();
  await cluster.advance("11s");
  const { failed } = await mail.counts();
  const counts = { sent: sent.length, recipients: new Set(sent).size, failed };
  console.log(JSON.stringify({ sentByOld, ...counts, attempts: [...attempts], warnings: [...warnings] }));
  cluster.close();`;

const compilerOptions = {
  module: "nodenext",
  target: "es2023",
  strict: true,
  skipLibCheck: true,
  isolatedModules: true,
  experimentalDecorators: true,
  emitDecoratorMetadata: true,
  types: ["node"],
};

async function run(words, variables = {}) {
  const env = { PATH: process.env["PATH"], ...variables };
  const child = Bun.spawn(words, { cwd: folder, env, stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  await child.exited;
  return { status: child.signalCode ?? child.exitCode, output: stdout + stderr };
}

describe.skipIf(lacksProgram("node") || lacksPosix())("the NestJS guide", () => {
  beforeAll(async () => {
    await buildLibrary();
    mkdirSync(join(folder, "node_modules"));
    symlinkSync(join(root, "dist/library"), join(folder, "node_modules/rusty-boat"));
    for (const scope of ["@nestjs", "@types"])
      symlinkSync(join(root, "node_modules", scope), join(folder, "node_modules", scope));
    for (const code of [...(await examplesIn("guides/nestjs.md")), main, server, rolling])
      writeFileSync(join(folder, /^\/\/ (\S+)/.exec(code)[1]), code);
    writeFileSync(join(folder, "package.json"), '{ "type": "module" }');
    writeFileSync(join(folder, "tsconfig.json"), JSON.stringify({ compilerOptions }));
    const tsc = join(root, "node_modules/typescript/bin/tsc");
    expect(await run([process.execPath, tsc])).toEqual({ status: 0, output: "" });
  });

  afterAll(() => rmSync(folder, { recursive: true, force: true }));

  test("its test passes", async () => {
    const passed = { status: 0, output: expect.stringContaining("pass 1") };
    expect(await run(["node", "--test", "mail.test.js"])).toEqual(passed);
  });

  test("in a rolling deployment, jobs with a new name wait for a new worker", async () => {
    const report = JSON.stringify({
      sentByOld: ["ann"],
      sent: 61,
      recipients: 61,
      failed: 0,
      attempts: [1],
      warnings: ["unknown job name: invoice"],
    });
    expect(await run(["node", "rolling.js"])).toEqual({ status: 0, output: `${report}\n` });
  });

  test("on SIGTERM, a running job finishes before the client closes", async () => {
    await buildExecutable();
    const basePort = await freePorts();
    const cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http=off"] });
    onTestFinished(() => cluster.destroy());
    const ended = await run(["node", "main.js"], { RUSTY_BOAT_DATA: cluster.folder });
    expect(ended).toEqual({ status: "SIGTERM", output: "" });
    const boat = await connect({ nodes: `127.0.0.1:${basePort}`, secretFile: cluster.secretFile });
    onTestFinished(() => boat.close());
    expect((await boat.get("Welcome")).text()).toBe("ann");
    const counts = { waiting: 0, delayed: 1, running: 0, failed: 0 };
    expect(await boat.queue("mail").counts()).toEqual(counts);
  });

  test("the application starts and stops while the store is down, and works once it is up", async () => {
    const listen = `127.0.0.1:${await freePorts()}`;
    const [app, stopped] = [1, 2].map(() =>
      startExample(["node", "server.js"], folder, { RUSTY_BOAT_URL: listen }),
    );
    await stopped.prints("started");
    stopped.child.kill();
    expect(await stopped.child.exited).toBe(143);
    await app.prints("started");
    await app.prints("no node answered");
    await using boat = await open({ data: temporaryFolder(), listen, insecure: true, ...quiet });
    const mail = boat.queue("mail");
    const { data } = await eventually(
      "the schedule",
      async () => (await mail.schedules())[0] ?? null,
    );
    await mail.add(data, { name: "report" });
    await app.prints("Report to sales@example.org");
  });

  test("with `open`, a running job finishes before the embedded node stops", async () => {
    const guide = readFileSync(join(root, "docs/guides/nestjs.md"), "utf8");
    const [, from, before, after] = /`open` from `(.*?)`, and replace `(.*?)` with `(.*?)`/.exec(
      guide,
    );
    const path = join(folder, "jobs.module.js");
    const original = readFileSync(path, "utf8");
    onTestFinished(() => writeFileSync(path, original));
    writeFileSync(path, `import { open } from "${from}";\n${original.replace(before, after)}`);
    expect(await run(["node", "main.js"])).toMatchObject({ status: "SIGTERM" });
    await using boat = await open({ data: join(folder, "state"), ...quiet });
    expect((await boat.get("Welcome")).text()).toBe("ann");
    expect(await boat.queue("mail").schedules()).toHaveLength(1);
  });
});
