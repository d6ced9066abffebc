/** Runs docs/patterns/outbox.md and docs/patterns/startup.md as real processes. */
import { Database } from "bun:sqlite";
import { beforeAll, expect, onTestFinished } from "bun:test";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { startExample } from "../../support/harness/running-example.ts";
import { posixTest } from "../../support/harness/skip.ts";

const folder = temporaryFolder();
const timeoutMs = 60_000;

/** Signs up the user TO and runs the relay. It kills itself after KILL_AT writes to either system. */
const application = `
  import { DatabaseSync, StatementSync } from "node:sqlite";
  import { connect } from "rusty-boat";
  import { relay, signUp } from "./outbox.mjs";
  const { TO, KILL_AT } = process.env;
  const boat = await connect({ timeoutMs: ${timeoutMs} });
  let steps = 0;
  const step = () => ++steps === Number(KILL_AT) && process.kill(process.pid, "SIGKILL");
  for (const [{ prototype }, name] of [[DatabaseSync, "exec"], [StatementSync, "run"]]) {
    const original = prototype[name];
    prototype[name] = function (...args) {
      original.apply(this, args);
      step();
    };
  }
  if (TO) signUp(TO);
  await relay({ add: (...args) => boat.queue("mail").add(...args).then(step) });
  boat.close();`;

beforeAll(async () => {
  await buildExecutable();
  await buildLibrary();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(join(root, "dist/library"), join(folder, "node_modules/rusty-boat"), "junction");
  const guide = ["outbox", "startup"]
    .map((page) => readFileSync(join(root, `docs/patterns/${page}.md`), "utf8"))
    .join("\n");
  for (const [, name, code] of guide.matchAll(/```js\n\/\/ (\S+)\n(.*?)```/gs))
    writeFileSync(join(folder, name), code);
  writeFileSync(join(folder, "app.mjs"), application);
});

posixTest(
  "the outbox gives each committed user one job, wherever the process is killed",
  async () => {
    const listen = `127.0.0.1:${await freePorts()}`;
    await using boat = await open({
      data: temporaryFolder(),
      listen,
      insecure: true,
      timeoutMs,
      log() {},
    });
    const mail = boat.queue("mail");
    await mail.work(({ data }, { tx }) => tx.increment(`sent/${data.to}`));
    async function run(variables) {
      const env = { RUSTY_BOAT_URL: listen, ...variables };
      const exit = await startExample([process.execPath, "app.mjs"], folder, env).child.exited;
      // The job completes before the next relay starts, so only its kept ID can prevent a duplicate.
      await eventually(
        "the queue is empty",
        async () => Object.values(await mail.counts()).every((count) => count === 0) || null,
      );
      return exit;
    }
    for (const [at, TO] of ["begin", "user", "row", "commit", "add", "delete"].entries())
      expect([await run({ TO, KILL_AT: `${at + 1}` }), await run({})]).toEqual([137, 0]);

    using db = new Database(join(folder, "app.db"));
    const users = db.query("SELECT email FROM users ORDER BY email").values().flat();
    expect(users).toEqual(["add", "commit", "delete"]);
    expect(db.query("SELECT * FROM outbox").all()).toEqual([]);
    const sent = await boat.list({ prefix: "sent/" });
    expect(sent.map((entry) => [entry.key, entry.text()])).toEqual(
      users.map((to) => [`sent/${to}`, "1"]),
    );
  },
);

posixTest("two processes share the outbox, and skip the rows that can never be added", async () => {
  const data = temporaryFolder();
  const listen = `127.0.0.1:${await freePorts()}`;
  await using boat = await open({ data, listen, insecure: true, timeoutMs, log() {} });
  const cwd = temporaryFolder();
  const start = (TO) =>
    startExample([process.execPath, join(folder, "app.mjs")], cwd, { RUSTY_BOAT_URL: listen, TO });
  expect(await Promise.all(["a", "b"].map((to) => start(to).child.exited))).toEqual([0, 0]);

  using db = new Database(join(cwd, "app.db"));
  const large = JSON.stringify("x".repeat(2_000_000));
  db.run("INSERT INTO outbox (id, data) VALUES ('large', ?), ('invalid', '{')", [large]);
  const app = start("c");
  await app.prints("skipping outbox row large");
  expect(await app.child.exited).toBe(0);
  expect(db.query("SELECT id, error IS NOT NULL FROM outbox").values()).toEqual([
    ["large", 1],
    ["invalid", 1],
  ]);
  expect((await boat.queue("mail").counts()).waiting).toBe(3);
});

for (const [scheme, failure] of [
  ["", "no node answered"],
  ["ws://", "cannot connect to"],
]) {
  posixTest(`a worker that starts before the store logs "${failure}", and then works`, async () => {
    const nodes = `127.0.0.1:${await freePorts()}`;
    const app = startExample([process.execPath, "start.mjs"], folder, {
      RUSTY_BOAT_URL: scheme + nodes,
    });
    await app.prints(failure);
    const flags = ["--id=1", "--insecure", `--listen=${nodes}`, `--http=${nodes}`];
    startExample([executable, "node", ...flags], temporaryFolder(), {});
    const boat = await connect({ nodes, timeoutMs });
    onTestFinished(() => boat.close());
    await boat.queue("mail").add("the first mail");
    await app.prints("the first mail");
  });
}
