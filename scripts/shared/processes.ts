/** Starts and observes the programs used by a check, and reports each check's result. */
import assert from "node:assert/strict";
import { say, stopAtExit } from "./programs.ts";

const waitMs = 120_000;
const running = new Set<Program>();
stopAtExit(() => {
  for (const program of running) program.killAll();
});

export class Program {
  readonly child: Bun.Subprocess<"ignore", "pipe", "pipe">;
  /** The combined stdout and stderr received so far. */
  text = "";
  readonly ended: Promise<number>;
  /** How long `exit` waits for the process before it fails. */
  exitMs = waitMs;

  constructor(folder: string, words: readonly string[], variables: object = {}) {
    const env = { ...process.env, ...variables };
    this.child = Bun.spawn([...words], {
      cwd: folder,
      env,
      stdin: "ignore",
      stderr: "pipe",
      detached: true,
    });
    running.add(this);
    const read = async (stream: ReadableStream<Uint8Array>): Promise<void> => {
      for await (const chunk of stream) this.text += Buffer.from(chunk).toString();
    };
    const { stdout, stderr, exited } = this.child;
    this.ended = Promise.all([exited, read(stdout), read(stderr)]).then(([code]) => code);
    void this.ended.then(() => running.delete(this));
  }

  async printed(expected: RegExp): Promise<this> {
    await until(() => expected.test(this.text) || !running.has(this), `${expected}`);
    assert.match(this.text, expected);
    return this;
  }

  async exit(signal?: NodeJS.Signals): Promise<number> {
    if (signal !== undefined) this.child.kill(signal);
    await until(() => !running.has(this), "the end of a process", this.exitMs);
    return this.ended;
  }

  /** Kills the program and all processes that it started. */
  killAll(): void {
    try {
      process.kill(-this.child.pid, "SIGKILL");
    } catch {
      this.child.kill("SIGKILL");
    }
  }

  /** Waits for the program to exit, asserts that it succeeded, and returns its output. */
  async output(): Promise<string> {
    assert.equal(await this.exit(), 0, this.text);
    return this.text;
  }
}

export async function until(
  holds: () => boolean | Promise<boolean>,
  what: string,
  ms = waitMs,
): Promise<void> {
  const deadline = performance.now() + ms;
  while (!(await holds())) {
    assert.ok(performance.now() < deadline, `waited in vain for ${what}`);
    await Bun.sleep(10);
  }
}

/**
 * Runs a check, prints whether it passed, and kills its programs. If the check returns a string, it
 * is reported as skipped with that string as the reason.
 */
export async function report(title: string, check: () => Promise<unknown>): Promise<void> {
  try {
    const result = await check();
    const line = typeof result === "string" ? `skipped ${title}: ${result}` : `ok      ${title}`;
    process.stdout.write(`${line}\n`);
  } catch (error) {
    process.exitCode = 1;
    process.stdout.write(`FAILED  ${title}\n${(error as Error).stack}\n`);
    for (const { text } of running) say(text.slice(-2000));
  }
  await endPrograms();
}

export async function endPrograms(): Promise<void> {
  for (const program of running) program.killAll();
  await Promise.all([...running].map((program) => program.exit()));
}
