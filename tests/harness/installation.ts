/**
 * An empty folder in which a new user installs the package, and the first steps that the README and
 * the tutorial describe.
 */
import { expect } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "../..");

type Child = Bun.Subprocess<"ignore", "pipe", "inherit">;
type Words = readonly string[];

/**
 * Resolves when a process has printed the text. The rest is read too, because a closed pipe ends
 * the process.
 */
function printed(child: Child, text: string): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  void (async () => {
    let output = "";
    for await (const chunk of child.stdout.pipeThrough(new TextDecoderStream())) {
      output += chunk;
      if (output.includes(text)) resolve();
    }
    reject(new Error(`no "${text}" in: ${output}`));
  })();
  return promise;
}

const firstProgramIn = async (page: string): Promise<string> =>
  /```js\n(.*?)```/s.exec(await Bun.file(join(root, page)).text())![1]!;

/**
 * Removes what differs between two runs: ids, numbers and their padding, and the entries and terms
 * that a busy machine adds.
 */
const withoutVariations = (output: string): string =>
  output
    .replace(/"[0-9a-f]{12}"|\d[\d.]*(?:[MG]iB)?/g, "0")
    .replace(/(?<=\S) +/g, " ")
    .replace(/^ *\(0 .*\((?:time|register)\)\)\n/gm, "")
    .replace(/^(\(term 0 .*\n)+(?=\(term 0 \()/gm, "")
    .replace(/(?<=^\(term 0 \(voted-for )none(?=\)\)\n.*first entry)/m, "0");

export class UserFolder {
  readonly path: string;
  readonly #env: Record<string, string | undefined>;

  constructor(path: string, env: Record<string, string | undefined>) {
    this.path = path;
    this.#env = env;
    mkdirSync(path, { recursive: true });
    writeFileSync(join(path, "package.json"), "{}");
  }

  async attempt(...words: Words): Promise<{ exit: number; stdout: string; stderr: string }> {
    const child = Bun.spawn([...words], { cwd: this.path, env: this.#env, stderr: "pipe" });
    const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
    return { exit: await child.exited, stdout, stderr };
  }

  /** Runs a command that must succeed, and returns its stdout. */
  async call(...words: Words): Promise<string> {
    const { exit, stdout, stderr } = await this.attempt(...words);
    const output = exit === 0 ? "" : stdout + stderr;
    expect({ words, exit, output }).toEqual({ words, exit: 0, output: "" });
    return stdout;
  }

  /**
   * Starts a cluster, writes and reads a key, kills the leader below the program of the guide to
   * locks, and inspects a journal.
   */
  async followReadme(options: {
    /** The words that stand for `rusty-boat`. */
    readonly command: Words;
    readonly runtime: string;
    readonly basePort: number;
  }): Promise<void> {
    const { command, runtime, basePort } = options;
    const cluster = this.#start(...command, "cluster", "up", "3", `--base-port=${basePort}`);
    try {
      await printed(cluster, "ready ");
      await this.call(...command, "client", "put", "greeting", "hello");
      expect((await this.call(...command, "client", "get", "greeting")).trim()).toBe("hello");
      await Bun.write(join(this.path, "embedded.mjs"), await firstProgramIn("README.md"));
      expect(await this.call(runtime, "embedded.mjs")).toContain("only this process");
      await Bun.write(join(this.path, "example.mjs"), await firstProgramIn("docs/guides/locks.md"));
      const example = this.#start(runtime, "example.mjs");
      await printed(example, "fencing token");
      await this.call(...command, "cluster", "kill", "leader");
      expect(await example.exited).toBe(0);
      expect(await this.call(...command, "inspect", "data/node1.log")).toContain("greeting");
    } finally {
      process.kill(-cluster.pid, "SIGINT");
      await cluster.exited;
    }
  }

  /**
   * Writes the programs of the tutorial, runs its commands, and compares their output, in which `…`
   * is any text.
   */
  async followTutorial(command: Words): Promise<void> {
    const tutorial = await Bun.file(join(root, "docs", "tutorial.md")).text();
    for (const [, code, file] of tutorial.matchAll(/```js\n(\/\/ (\S+)\n.*?)```/gs))
      await Bun.write(join(this.path, file!), code!);
    expect(await this.followCommands("docs/tutorial.md", command)).toBeGreaterThan(20);
  }

  /** Runs the commands of a page, compares their output, and returns their number. */
  async followCommands(page: string, command: Words): Promise<number> {
    const text = await Bun.file(join(root, page)).text();
    const steps = [...text.matchAll(/^\$ (.*)\n((?:(?!\$ |```).*\n)*)/gm)];
    try {
      for (const [, line = "", shown = ""] of steps) await this.#followStep(line, shown, command);
    } catch (error) {
      await this.attempt(...command, "cluster", "down");
      throw error;
    }
    return steps.length;
  }

  async #followStep(line: string, shown: string, command: Words): Promise<void> {
    const [, subcommand] = /^(?:npx )?rusty-boat (.*)/.exec(line) ?? [];
    // A terminal gets the brief view without the flag.
    const flags = subcommand?.startsWith("inspect") ? ["--brief"] : [];
    const words =
      subcommand === undefined ? line.split(" ") : [...command, ...subcommand.split(" "), ...flags];
    const looksAtRaft = /^(inspect|cluster show)/.test(subcommand ?? "");
    const hasNumbers = looksAtRaft || /^(cluster up|client put)/.test(subcommand ?? "");
    const normalize = hasNumbers ? withoutVariations : (output: string) => output;
    const parts = normalize(shown)
      .trimEnd()
      .replaceAll("\n…\n", "\n…")
      .split("…")
      .map(RegExp.escape);
    const pattern = new RegExp(`^[^\n]*\n${parts.join(".*")}$`, "s");
    // A reader types more slowly than the nodes elect a leader and write their commit index.
    const deadline = performance.now() + (looksAtRaft ? 15_000 : 0);
    let output: string;
    do {
      const { exit, stdout, stderr } = await this.attempt(...words);
      output =
        exit === 0
          ? `${line}\n${normalize(stdout).trimEnd()}`
          : `${line}: ${JSON.stringify(stderr)}`;
    } while (!pattern.test(output) && performance.now() < deadline);
    expect(output).toMatch(pattern);
  }

  /** `detached` starts a new process group, which gets SIGINT as from a terminal. */
  #start(...words: Words): Child {
    const streams = { stdin: "ignore", stdout: "pipe" } as const;
    return Bun.spawn([...words], { cwd: this.path, env: this.#env, detached: true, ...streams });
  }
}
