/** Tests that the commands in a node's log select the right cluster. */
import { expect, test } from "bun:test";
import { withCompleteCommands } from "../../../src/cli/commands/run-node.ts";

test.each([
  [{}, "--data /d --nodes 10.0.0.2:7200 --secret-file /s"],
  [{ secretFile: null }, "--data /d --nodes 10.0.0.2:7200"],
  [{ secretFile: "/dev/fd/63" }, "--data /d --nodes 10.0.0.2:7200 --secret-file FILE"],
  [{ isSupervised: true }, "--data /d"],
])("a node with the settings %j logs commands with %s", (settings, flags) => {
  const lines: string[] = [];
  const config = { listen: { host: "10.0.0.2", port: 7200 }, dataFolder: "/d", secretFile: "/s" };
  const log = withCompleteCommands(
    { warn: (line) => lines.push(line) },
    { ...config, ...settings },
  );
  log.warn("Run `cluster doctor` for advice");
  expect(lines).toEqual([`Run \`rusty-boat cluster doctor ${flags}\` for advice`]);
});
