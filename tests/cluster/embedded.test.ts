/** Tests an embedded node from the built npm package, on Node.js and Bun. */
import { beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { createApplication, packLibrary } from "../../scripts/shared/application.ts";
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

let cwd: string;

beforeAll(async () => {
  cwd = await createApplication(await packLibrary(), { "app.cjs": application });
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
