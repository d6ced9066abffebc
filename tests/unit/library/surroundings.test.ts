/** What the library takes from the process around it, and what it leaves there. */
import { expect, onTestFinished, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { getEventListeners } from "node:events";
import { writeFileSync } from "node:fs";
import { connect } from "../../../src/index.ts";
import { untilAborted } from "../../../src/library/abort.ts";
import { testCluster } from "../../../src/testing.ts";
import { Folder } from "../cli/inspect-support.ts";

test("a call that has ended leaves no listener on its signal", async () => {
  const { signal } = new AbortController();
  const calls = [Promise.resolve(), Promise.reject(new Error("failed"))];
  await Promise.allSettled(calls.map((call) => untilAborted(call, signal, () => new Error())));
  expect(getEventListeners(signal, "abort")).toEqual([]);
});

/** Until the end of the test. An empty variable counts as not set. */
function setVariables(variables: Record<string, string>): void {
  const previous = { ...process.env };
  Object.assign(process.env, variables);
  onTestFinished(() => {
    for (const name of Object.keys(variables)) delete process.env[name];
    Object.assign(process.env, previous);
  });
}

test("the secret file is that of the option, else of the variable, else of cluster.json", async () => {
  using folder = new Folder();
  const [option, variable, saved] = [folder.file("a"), folder.file("b"), folder.file("c")];
  // The error names the file that was read.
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

test.each(["start", "asyncEnd", "error"] as const)(
  "a failed call is published to a subscriber that has only `%s`",
  async (event) => {
    await using cluster = await testCluster({ nodes: 1 });
    const boat = await cluster.connect();
    cluster.kill(1);
    const messages: unknown[] = [];
    const onMessage = (message: unknown) => void messages.push(message);
    const channel = tracingChannel("rusty-boat:call")[event];
    channel.subscribe(onMessage);
    onTestFinished(() => void channel.unsubscribe(onMessage));
    await expect(boat.increment("k", 1, { timeoutMs: 100 })).rejects.toThrow();
    expect(messages).toMatchObject([{ attributes: { "db.query.text": "incr k" } }]);
  },
);
