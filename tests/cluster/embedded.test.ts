/** Tests an embedded node from the built npm package, on Node.js and Bun. */
import { beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { createApplication, packLibrary } from "../../scripts/shared/application.ts";
import { freePorts } from "../support/harness/ports.ts";
import { temporaryFolder } from "../support/harness/real-cluster.ts";
import { lacksProgram } from "../support/harness/skip.ts";
import { sweep } from "../support/harness/sweep.ts";

/**
 * An application that counts how often it has started, and kills itself as soon as the backup
 * contains the new count.
 */
const application = `const { open } = require("rusty-boat/embedded");
  const [data, backup] = process.argv.slice(2);
  open({ data, backup, restoreIfEmpty: true, timeoutMs: 60000, log() {} }).then(async (boat) => {
    console.log(await boat.increment("starts"));
    const { revision } = await boat.get("starts");
    while ((await boat.status()).backup.revision < revision) await new Promise((done) => setTimeout(done, 20));
    process.kill(process.pid, "SIGKILL");
  });`;

/** An application that gives up work in `dispose`, and exits as soon as `dispose` has resolved. */
const exiting = `const { open } = require("rusty-boat/embedded");
  const { connect } = require("rusty-boat");
  const { Emitter } = require("rusty-boat/socket.io");
  const [data, port] = process.argv.slice(2);
  (async () => {
    const options = { data, shared: true, listen: "127.0.0.1:" + port, insecure: true };
    const [host, guest] = [await open(options), await open(options)];
    const remote = await connect({ nodes: options.listen });
    if (process.env.GIVES_UP === "transaction") {
      guest.transact(() => new Promise(() => {}));
      await guest.dispose({ timeoutMs: 0 });
    } else {
      await Promise.all([guest.dispose(), host.dispose()]);
      new Emitter(remote).emit("event");
      remote.put("key", "").catch(() => console.error("the put has failed"));
      await remote.dispose({ timeoutMs: 0 });
    }
    process.exit();
  })();`;

let cwd: string;

beforeAll(async () => {
  cwd = await createApplication(await packLibrary(), {
    "app.cjs": application,
    "exiting.cjs": exiting,
  });
});

for (const name of sweep({ sample: ["node"], whole: ["bun", "node"] }))
  test.skipIf(name === "node" && lacksProgram(name))(
    `on ${name}, an application keeps its data after it is killed, and restores it from the backup on a new disk`,
    async () => {
      const folder = temporaryFolder();
      const program = name === "bun" ? process.execPath : name;
      const start = (disk: string) =>
        Bun.spawn([program, "app.cjs", join(folder, disk), join(folder, "backup")], {
          cwd,
        }).stdout.text();
      expect(await start("first")).toBe("1\n");
      expect(await start("first")).toBe("2\n");
      expect(await start("second")).toBe("3\n");
    },
  );

for (const name of ["bun", "node"])
  test.skipIf(name === "node" && lacksProgram(name))(
    `on ${name}, \`dispose\` has reported what it gave up before the process exits [slow]`,
    async () => {
      const program = name === "bun" ? process.execPath : name;
      const port = await freePorts();
      const run = (GIVES_UP: string, at: number) =>
        Bun.spawn([program, "exiting.cjs", temporaryFolder(), `${port + at}`], {
          cwd,
          env: { ...process.env, GIVES_UP, NODE_PATH: join(import.meta.dir, "../../node_modules") },
          stderr: "pipe",
        }).stderr.text();
      const [transaction, writes] = await Promise.all(["transaction", "writes"].map(run));
      expect(transaction).toContain("1 call of `transact`");
      expect(writes).toContain("Socket.IO failed to send");
      expect(writes).toContain("the put has failed");
    },
  );
