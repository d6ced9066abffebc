/** An empty folder in which a new user installs the package, and the first steps that the README and the tutorial describe. */
import { expect } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "../..");

type Child = Bun.Subprocess<"ignore", "pipe", "inherit">;
type Words = readonly string[];

/** Resolves when a process has printed the text. The rest is read too, because a closed pipe ends the process. */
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

  /** Starts a cluster, writes and reads a key, kills the leader below the program of the guide to locks, and inspects a journal. */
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

  /** Writes the programs of the tutorial, runs its commands, and compares their output, in which `…` is any text. */
  async followTutorial(command: Words): Promise<void> {
    const tutorial = await Bun.file(join(root, "docs", "tutorial.md")).text();
    for (const [, code, file] of tutorial.matchAll(/```js\n(\/\/ (\S+)\n.*?)```/gs))
      await Bun.write(join(this.path, file!), code!);
    const steps = [...tutorial.matchAll(/^\$ (.*)\n((?:(?!\$ |```).*\n)*)/gm)];
    expect(steps.length).toBeGreaterThan(10);
    try {
      for (const [, line = "", shown = ""] of steps) {
        const words = line.split(" ");
        const output = await this.call(
          ...(words[0] === "npx" ? [...command, ...words.slice(2)] : words),
        );
        const parts = shown.trimEnd().split("…").map(RegExp.escape);
        expect(`${line}\n${output.trimEnd()}`).toMatch(
          new RegExp(`^[^\n]*\n${parts.join(".*")}$`, "s"),
        );
      }
    } catch (error) {
      await this.attempt(...command, "cluster", "down");
      throw error;
    }
  }

  /** `detached` starts a new process group, which gets SIGINT as from a terminal. */
  #start(...words: Words): Child {
    const streams = { stdin: "ignore", stdout: "pipe" } as const;
    return Bun.spawn([...words], { cwd: this.path, env: this.#env, detached: true, ...streams });
  }
}
