/** Tests what `cluster upgrade` says if the leader refuses a raise that the status had allowed. */
import { afterEach, expect, test } from "bun:test";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import * as statusTable from "../../../src/cli/output/status-table.ts";
import * as nodeClient from "../../../src/connection/node-client.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { runArgv } from "./support.ts";

afterEach(restoreStubs);

test.each([
  ["upgrade", "reserved prefix"],
  ["remove 3", "release does not support"],
])("if `cluster %s` gets release-too-old, it names the possible causes", async (words, cause) => {
  const members = { voters: [1, 2, 3], outgoing: [], learners: [], isChanging: false };
  const status = { leader: 1, term: 1, quorum: "yes", members, nodes: [] };
  stub(nodeClient, "queryPatiently", async () => status);
  stub(statusTable, "levelOf", () => ({ level: 8, possible: 9, latest: 9 }));
  stub(nodeClient, "runAdminRequest", async () => ({ kind: "refused", reason: "release-too-old" }));
  const line = `cluster ${words} --data absent --nodes 127.0.0.1:1`;
  const { exit, stderr } = await runArgv(rootCommand, line.split(" "));
  expect({ exit, stderr: stderr.replaceAll(/\s+/g, " ") }).toEqual({
    exit: 1,
    stderr: expect.stringContaining(cause),
  });
});
