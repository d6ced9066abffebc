/**
 * Init scripts and monitoring tools find a node by its process name, so the name must not change
 * when the node re-executes itself.
 */
import { expect, test } from "bun:test";
import { readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  executable,
  runExecutable,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";
import { lacksLinux } from "../support/harness/skip.ts";

test.skipIf(lacksLinux())(
  "a node started through a symlink keeps the symlink's name as its process name",
  async () => {
    await buildExecutable();
    const folder = temporaryFolder();
    symlinkSync(executable, join(folder, "linked-boat"));
    const address = `127.0.0.1:${await freePorts()}`;
    const flags = ["--id=1", `--listen=${address}`, "--data=data", "--insecure"];
    await using node = Bun.spawn(["./linked-boat", "node", ...flags], {
      cwd: folder,
      env: {},
      stderr: "ignore",
    });
    const put = ["client", "put", "k", "v", `--nodes=${address}`, "--timeout=60s"];
    expect(await runExecutable(put)).toMatchObject({ exit: 0 });
    expect(readFileSync(`/proc/${node.pid}/environ`, "utf8")).toContain("BUN_JSC_");
    expect(readFileSync(`/proc/${node.pid}/comm`, "utf8")).toBe("linked-boat\n");
  },
);
