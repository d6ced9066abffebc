/** Tests which secret file `connect` uses. */
import { expect, onTestFinished, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { connect } from "../../../src/index.ts";
import { Folder } from "../cli/inspect-support.ts";

/**
 * Sets environment variables until the test ends. The library treats an empty variable as unset.
 */
function setVariables(variables: Record<string, string>): void {
  const previous = { ...process.env };
  Object.assign(process.env, variables);
  onTestFinished(() => {
    for (const name of Object.keys(variables)) delete process.env[name];
    Object.assign(process.env, previous);
  });
}

test("the secret file comes from the option, then the environment variable, then cluster.json", async () => {
  using folder = new Folder();
  const [option, variable, saved] = [folder.file("a"), folder.file("b"), folder.file("c")];
  // All three files are invalid, so the error reveals which one was read.
  for (const path of [option, variable, saved])
    writeFileSync(path, "not a secret", { mode: 0o600 });
  const file = { cluster: "1", nodes: [{ address: "127.0.0.1:28500" }], secretFile: saved };
  writeFileSync(folder.file("cluster.json"), JSON.stringify(file));
  setVariables({
    ...{ RUSTY_BOAT_URL: "", RUSTY_BOAT_NODES: "" },
    ...{ RUSTY_BOAT_DATA: folder.path, RUSTY_BOAT_SECRET_FILE: variable },
  });
  await expect(connect({ secretFile: option })).rejects.toThrow(option);
  await expect(connect()).rejects.toThrow(variable);
  process.env["RUSTY_BOAT_SECRET_FILE"] = "";
  await expect(connect()).rejects.toThrow(saved);
});
