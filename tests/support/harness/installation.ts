/**
 * Simulates a new user who installs the package in an empty folder and follows the first steps in
 * the README and the tutorial.
 */
import { expect } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "../../..");

type Child = Bun.Subprocess<"ignore", "pipe", "inherit">;
type Words = readonly string[];

/**
 * Resolves once the process has printed `text`. It keeps reading after that, because closing the
 * pipe would kill the process.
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

type ShownCommand = { readonly line: string; readonly shown: string };

/** Returns the commands in a page's console blocks, each with the output that the page shows. */
export const commandsIn = (text: string): ShownCommand[] =>
  [...text.matchAll(/^\$ (.*)\n((?:(?!\$ |```).*\n)*)/gm)].map(([, line = "", shown = ""]) => ({
    line,
    shown,
  }));

/** The values that differ between runs. Any other number must be exactly as the page shows it. */
const varyingValues: readonly RegExp[] = [
  // The cluster ID, the web UI's port, and the quota, which depends on the machine.
  /"[0-9a-f]{12}"|(?<=127\.0\.0\.1:)\d+|(?<=\(quota )[\d.]+\w*/g,
  // Dates, times and durations.
  /\d{4}-\d\d-\d\d|\d\d:\d\d:\d\d\.\d+|[\d.]+ m?s\b/g,
  // The node that wins an election, and its followers.
  /(?<=leader node|\((?:leader|voted-for) )\d+|(?<=\(node )\d+(?= \(role)|\d+(?= \(match)/g,
  // Terms and log indexes, which grow with every extra election or entry on a busy machine.
  /(?<=\((?:term|last|commit|committed|applied|match|next|in-flight)[ \d]* )\d+/g,
  /(?<=^ *\()\d+(?= +(?:t\d|-))|(?<= t)\d+\b/gm,
];

/**
 * Normalizes the parts of the output that vary between runs: the values above and their padding,
 * and the extra log entries and terms that appear on a busy machine.
 */
const withoutVariations = (output: string): string =>
  varyingValues
    .reduce((text, pattern) => text.replace(pattern, "0"), output)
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
   * Follows the README. It starts a cluster, writes and reads a key, kills the leader while the
   * example from the locks guide is running, and inspects a journal.
   */
  async followReadme(options: {
    /** The command to run wherever the documentation says `rusty-boat`. */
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
      expect(await this.call(runtime, "embedded.mjs")).toContain(
        "sending to ann@example.org\nonly this process",
      );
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
   * Saves the tutorial's programs to files, runs its commands, and compares their output with the
   * tutorial. In the expected output, `…` matches any text.
   */
  async followTutorial(command: Words): Promise<void> {
    const tutorial = await Bun.file(join(root, "docs/guides/tutorial.md")).text();
    for (const [, code, file] of tutorial.matchAll(/```js\n(\/\/ (\S+)\n.*?)```/gs))
      await Bun.write(join(this.path, file!), code!);
    expect(await this.followCommands("docs/guides/tutorial.md", command)).toBeGreaterThan(12);
  }

  /**
   * Runs the commands on a documentation page and compares their output with the page. Returns the
   * number of commands.
   */
  async followCommands(page: string, command: Words): Promise<number> {
    const steps = commandsIn(await Bun.file(join(root, page)).text());
    try {
      for (const step of steps) await this.followStep(step, command);
    } catch (error) {
      await this.attempt(...command, "cluster", "down");
      throw error;
    }
    return steps.length;
  }

  /** Runs one command from a documentation page, and compares its output with the page. */
  async followStep({ line, shown }: ShownCommand, command: Words): Promise<void> {
    const [, subcommand] = /^(?:npx )?rusty-boat (.*)/.exec(line) ?? [];
    // The documentation shows the brief view, which is only the default in a terminal.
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
    // Retry commands that show Raft state. By the time a human has typed them, the nodes have
    // already elected a leader and written their commit index.
    const deadline = performance.now() + (looksAtRaft ? 15_000 : 0);
    let output: string;
    do {
      const { exit, stdout, stderr } = await this.attempt(...words);
      output =
        exit === 0
          ? `${line}\n${normalize(stdout).trimEnd()}`
          : `${line}: ${JSON.stringify(stderr)}`;
      // In logs that are shown side by side, a follower may not have recorded the last commit.
      output = output.replaceAll(/(?<= t0\?? )t0\?/g, "t0");
    } while (!pattern.test(output) && performance.now() < deadline);
    expect(output).toMatch(pattern);
  }

  /**
   * Starts a command in its own process group, so that the whole group can be sent SIGINT, just as
   * a terminal would.
   */
  #start(...words: Words): Child {
    const streams = { stdin: "ignore", stdout: "pipe" } as const;
    return Bun.spawn([...words], { cwd: this.path, env: this.#env, detached: true, ...streams });
  }
}
