/**
 * Tests the client executable against real nodes: commands, the interactive prompt, Ctrl-C and
 * `bench`.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../src/base/assert.ts";
import { historyPath } from "../../src/cli/repl/terminal.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";
import { posixTest } from "../support/harness/skip.ts";

const basePort = await freePorts();

let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
});

afterAll(() => cluster?.destroy());

const client = (args: readonly string[], stdin = "") =>
  runExecutable(["client", ...args, "--data", cluster.folder], stdin);

/** Controls the interactive prompt through a pseudo terminal. */
class PromptSession {
  /** Output since the last match. */
  #screen = "";
  readonly #child: Bun.Subprocess;

  constructor() {
    const decoder = new TextDecoder();
    this.#child = Bun.spawn([executable, "client", "--data", cluster.folder], {
      terminal: {
        cols: 120,
        rows: 40,
        data: (_terminal, bytes) => {
          this.#screen += decoder.decode(bytes, { stream: true });
        },
      },
    });
  }

  type(text: string): void {
    must(this.#child.terminal, "the process has a terminal").write(text);
  }

  kill(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  /** Waits until `text` appears in the output after the previous match. */
  async expectText(text: string): Promise<void> {
    const position = await eventually(`the screen shows ${JSON.stringify(text)}`, () => {
      const found = withoutEscapes(this.#screen).indexOf(text);
      return found < 0 ? null : found;
    });
    this.#screen = withoutEscapes(this.#screen).slice(position + text.length);
  }

  get exited(): Promise<number> {
    return this.#child.exited;
  }
}

const escapeCharacter = String.fromCodePoint(0x1b);
const withoutEscapes = (text: string): string =>
  text.replaceAll(new RegExp(`${escapeCharacter}\\[[0-9;]*[A-Za-z]`, "g"), "");

test("values are stored unchanged, and a retry with the same request id is applied once", async () => {
  expect((await client(["put", "k", "--stdin"], "two\nlines\n")).exit).toBe(0);
  expect((await client(["get", "k"])).stdout).toBe("two\nlines\n");
  const { stdout } = await client(["put", "k", "v", "--json"]);
  const { revision } = JSON.parse(stdout);
  // Node 1 may be a follower that has not received the entry yet.
  await cluster.caughtUp();
  const entries = await runExecutable(["inspect", cluster.file(1), "--key", "k", "--json"]);
  const { session } = JSON.parse(entries.stdout.trim().split("\n").at(-1) ?? "");
  // This was the first request of the session.
  const id = `${session}-1`;
  const retry = await client(["put", "k", "v", "--request-id", id, "--json"]);
  expect(JSON.parse(retry.stdout)).toMatchObject({ ok: true, revision });
  const outcome = await client(["outcome", id, "--json"]);
  expect(JSON.parse(outcome.stdout)).toMatchObject({ outcome: "applied", revision });
});

test("each role key permits only its role's operations, and the errors explain what was denied", async () => {
  const folder = temporaryFolder();
  const nodes = ["--nodes", `127.0.0.1:${basePort}`, "--data", folder];
  const withKey = async (role: string, ...words: readonly string[]) => {
    const { stdout } = await runExecutable([
      "cluster",
      "client-secret",
      "--role",
      role,
      "--data",
      cluster.folder,
    ]);
    const file = join(folder, role);
    writeFileSync(file, stdout, { mode: 0o600 });
    return runExecutable([...words, ...nodes, "--timeout", "15s", "--secret-file", file]);
  };
  expect((await withKey("client", "client", "put", "k", "v")).exit).toBe(0);
  expect((await withKey("reader", "client", "get", "k")).stdout).toBe("v");
  expect((await withKey("reader", "client", "put", "k", "v")).stderr).toContain(
    "client's key is read-only",
  );
  const { stderr } = await withKey("client", "cluster", "remove", "3");
  expect(stderr).toContain("an operator key");
  // The client can only give this reason if the node responds within the timeout.
  const withOtherSecret = await eventually("the client reports the other secret", async () => {
    const result = await runExecutable(["client", "get", "k", ...nodes, "--timeout", "1s"]);
    return result.stderr.includes("has another secret") ? result : null;
  });
  expect(withOtherSecret.stderr).toContain("--secret-file FILE");
});

posixTest(
  "the prompt completes keys, continues after errors, accepts s-expressions and saves its history",
  async () => {
    rmSync(historyPath(cluster.folder), { force: true });
    const prompt = new PromptSession();
    await prompt.expectText("rusty-boat> ");
    prompt.type("put color blue\r");
    await prompt.expectText("ok  color = blue");
    await prompt.expectText("rusty-boat> ");
    prompt.type("get col");
    await prompt.expectText("get col");
    // Tab completion is canceled if the cluster does not respond quickly, so press Tab repeatedly.
    const pressing = setInterval(() => prompt.type("\t"), 400);
    await prompt.expectText("or ").finally(() => clearInterval(pressing));
    prompt.type("\r");
    await prompt.expectText("blue");
    await prompt.expectText("rusty-boat> ");
    prompt.type("get nope\r");
    await prompt.expectText("error[no-such-key]");
    await prompt.expectText("rusty-boat> ");
    prompt.type('(put "x"\r');
    await prompt.expectText("... ");
    prompt.type('"y")\r');
    await prompt.expectText("ok  x = y");
    await prompt.expectText("rusty-boat> ");
    prompt.type("never sent\u0003");
    await prompt.expectText("^C");
    await prompt.expectText("rusty-boat> ");
    prompt.type("\u0004");
    expect(await prompt.exited).toBe(0);
    const history = await Bun.file(historyPath(cluster.folder)).text();
    expect(history).toBe('put color blue\nget color \nget nope\n(put "x" "y")\n');
  },
);

posixTest("the answer to a question at the prompt is not run as a command", async () => {
  const prompt = new PromptSession();
  for (const [answer, result] of [
    ["\u0003", "error[not-confirmed]"],
    ["y\r", " deleted"],
  ]) {
    await prompt.expectText("rusty-boat> ");
    prompt.type("del --prefix '' --to '!'\r");
    await prompt.expectText("[y/N]");
    prompt.type(answer);
    await prompt.expectText(result);
  }
  await prompt.expectText("rusty-boat> ");
  prompt.type("\u0004");
  expect(await prompt.exited).toBe(0);
  expect(await Bun.file(historyPath(cluster.folder)).text()).not.toMatch(/^y$/m);
});

posixTest("Ctrl-C at a question stops the shell script around the command", async () => {
  let screen = "";
  const data = (terminal: Bun.Terminal, bytes: Uint8Array) => {
    const wasAsked = screen.includes("[y/N]");
    screen += Buffer.from(bytes);
    if (!wasAsked && screen.includes("[y/N]")) terminal.write("\u0003");
  };
  const script = `"$0" client del --prefix '' --data "$1"; exit 0`;
  const shell = Bun.spawn(["bash", "-c", script, executable, cluster.folder], {
    terminal: { data },
  });
  await shell.exited;
  shell.terminal.close();
  expect(shell.signalCode).toBe("SIGINT");
});

posixTest("Ctrl-C cancels a request, and the prompt continues", async () => {
  const prompt = new PromptSession();
  await prompt.expectText("rusty-boat> ");
  const leader = await cluster.leader();
  for (const id of [1, 2, 3]) if (id !== leader) await cluster.runClusterCommand("pause", `${id}`);
  prompt.type("put k w\r");
  await prompt.expectText("put k w");
  prompt.type("\u0003");
  await prompt.expectText('put "k" was interrupted; nothing was done');
  await prompt.expectText("rusty-boat> ");
  prompt.type("\u0004");
  expect(await prompt.exited).toBe(0);
  for (const id of [1, 2, 3]) if (id !== leader) await cluster.runClusterCommand("resume", `${id}`);
  await cluster.leader();
});

posixTest("Ctrl-C stops a watch, and the prompt continues", async () => {
  const prompt = new PromptSession();
  await prompt.expectText("rusty-boat> ");
  prompt.type("watch seen/\r");
  await prompt.expectText("watching from revision");
  await client(["put", "seen/a", "1"]);
  await prompt.expectText("put seen/a = 1");
  prompt.type("\u0003");
  await prompt.expectText("to continue: --after");
  await prompt.expectText("rusty-boat> ");
  prompt.type("get seen/a\r");
  await prompt.expectText("1");
  prompt.type("watch seen/\r");
  await prompt.expectText("watching from revision");
  prompt.kill("SIGTERM");
  expect(await prompt.exited).toBe(143);
});

posixTest("a command that runs under a lock receives keyboard input until it exits", async () => {
  const prompt = new PromptSession();
  await prompt.expectText("rusty-boat> ");
  prompt.type(`lock a -- sh -c 'echo begun; read -r line; echo "read $line"; sleep 60'\r`);
  await prompt.expectText("begun\r\n");
  prompt.type("hello\r");
  await prompt.expectText("read hello");
  prompt.type("\u0003");
  await prompt.expectText("rusty-boat> ");
  prompt.type("elect a --as me\r");
  await prompt.expectText("ok  leader of a");
  prompt.type("\u0003");
  await prompt.expectText("rusty-boat> ");
  prompt.type("lock a --show\r");
  await prompt.expectText("error[not-held]");
  await prompt.expectText("rusty-boat> ");
  prompt.type("\u0004");
  expect(await prompt.exited).toBe(0);
});

posixTest(
  "if the client reads commands from a pipe, a command that runs under a lock does not consume the remaining lines",
  async () => {
    // The comments pad the input so that it exceeds the client's read buffer.
    const comments = `# ${"x".repeat(1000)}\n`.repeat(2000);
    const stdin = `lock a -- sh -c 'cat; echo done'\n${comments}put a 1\nlock a -- sh -c 'exit 9'\nput a 2\n`;
    const { exit, stdout } = await client([], stdin);
    expect(exit).toBe(9);
    expect(stdout.slice(0, 80)).toMatch(/^done\nok {2}a = 1 .*\n$/);
  },
);

test("bench exits with 1 if the throughput is below --min-ops [slow]", async () => {
  const args = ["bench", "--ops", "500", "--clients", "8", "--json"];
  const { exit, stdout, stderr } = await client(args);
  expect({ exit, stderr }).toEqual({ exit: 0, stderr: "" });
  expect(JSON.parse(stdout)).toMatchObject({ ops: 500, errors: 0, outcomesUnknown: 0 });
  expect((await client([...args, "--min-ops", "100000000"])).exit).toBe(1);
});

posixTest("an interrupted bench prints its results and exits with 130 [slow]", async () => {
  const commit = async () => Math.max(...(await cluster.status()).nodes.map((node) => node.commit));
  const before = await commit();
  const args = ["client", "bench", "--seconds", "60", "--warmup", "0", "--json"];
  const child = Bun.spawn([executable, ...args, "--data", cluster.folder], { stdout: "pipe" });
  await eventually("the bench writes", async () =>
    (await commit()) > before + 1000 ? "yes" : null,
  );
  child.kill("SIGINT");
  expect(await child.exited).toBe(130);
  const { ops, elapsedMs } = JSON.parse(await child.stdout.text());
  expect(ops).toBeGreaterThan(0);
  expect(elapsedMs).toBeLessThan(30_000);
});
