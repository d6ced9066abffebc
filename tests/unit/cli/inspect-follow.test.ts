/**
 * Tests `inspect --follow` on real files that are being written and rotated. The command runs until
 * a signal arrives or its pipe is closed.
 */
import { describe, expect, test } from "bun:test";
import { appendFileSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runCommandLine } from "../../../src/cli/run.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { Folder, inspect, LogWriter, put, register, sampleLogWithTail } from "./inspect-support.ts";

const deadlineMs = 5000;

/** Collects output and lets a test wait for a string to appear in it. */
class CapturedOutput {
  text = "";
  #waiting: (() => void) | null = null;

  write(bytes: string | Uint8Array): void {
    this.text += typeof bytes === "string" ? bytes : new TextDecoder().decode(bytes);
    this.#waiting?.();
  }
  flush(): void {}

  /** Waits until the output contains `part`. */
  async until(part: string): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const late = setTimeout(() => reject(new Error(`no ${part} in:\n${this.text}`)), deadlineMs);
    this.#waiting = () => {
      if (this.text.includes(part)) resolve();
    };
    this.#waiting();
    await promise.finally(() => clearTimeout(late));
  }
}

class Following {
  readonly stdout = new CapturedOutput();
  readonly stderr = new CapturedOutput();
  readonly exit: Promise<number>;

  constructor(folder: Folder, args: readonly string[] = []) {
    this.exit = runCommandLine(rootCommand, {
      argv: ["inspect", folder.file("node1.log"), "--follow", ...args],
      environment: {},
      isStdinTerminal: false,
      stdout: { sink: this.stdout, isTerminal: false },
      stderr: { sink: this.stderr, isTerminal: false },
    });
  }

  get indexes(): number[] {
    return [...this.stdout.text.matchAll(/^\(entry .*?\(index (\d+)\)/gm)].map(([, at]) =>
      Number(at),
    );
  }

  async interrupt(signal: "SIGINT" | "SIGTERM" = "SIGINT"): Promise<number> {
    process.emit(signal, signal);
    return this.exit;
  }
}

const logIn = (folder: Folder, segmentBytesMax = 1 << 20, extensionBytes = 0): LogWriter =>
  new LogWriter(1, {
    disk: new FileDisk(folder.path, () => {}),
    segmentBytesMax,
    extensionBytes,
  });

const upTo = (last: number): number[] => Array.from({ length: last }, (_, at) => at + 1);

test.each([[[]], [["--verify"]], [["--summary", "--json"]]])(
  "the zeros that a running node preallocates do not change the output of inspect %j",
  async (flags) => {
    const outputs = [];
    for (const extensionBytes of [0, 4096]) {
      using folder = new Folder();
      logIn(folder, 1 << 20, extensionBytes)
        .enterTerm(1)
        .write(["leader", register, put("k", "v")]);
      outputs.push(await inspect(folder, ["data/node1.log", ...flags]));
    }
    expect(outputs[0].exit).toBe(0);
    expect(outputs[1]).toEqual(outputs[0]);
  },
);

test("preallocated zeros are not counted as part of an unfinished write", async () => {
  using folder = new Folder();
  const log = logIn(folder).enterTerm(1);
  const end = log.disk.size("node1.log");
  log.disk.append("node1.log", Uint8Array.of(1, 2, 3));
  log.disk.extend("node1.log", 4096);
  const { stdout, stderr } = await inspect(folder, ["data/node1.log"]);
  expect(stdout + stderr).toContain(`unfinished write: 3 bytes from byte ${end}`);
});

describe("following a log", () => {
  test("prints existing records, then new ones, and exits with 130 on SIGINT", async () => {
    using folder = new Folder();
    const log = logIn(folder).enterTerm(1).write(["leader", register]);
    const following = new Following(folder);
    await following.stdout.until("(index 2)");
    log.write([put("k", "first")]);
    await following.stdout.until('"first"');
    log.write([put("k", "second")]);
    await following.stdout.until('"second"');
    expect(await following.interrupt()).toBe(130);
    expect(following.indexes).toEqual([1, 2, 3, 4]);
    expect(following.stderr.text).toBe("");
  });

  test("--brief shows an entry while it is uncommitted, and again once its outcome is known", async () => {
    using folder = new Folder();
    const log = logIn(folder)
      .enterTerm(1)
      .write(["leader", put("k", "1"), put("k", "2")]);
    const following = new Following(folder, ["--brief", "--from", "2"]);
    await following.stdout.until('"2") uncommitted)');
    log.enterTerm(2).write(["leader"], 3).advanceCommit();
    await following.stdout.until("(3 t2");
    await following.interrupt();
    expect(following.stdout.text.slice(following.stdout.text.indexOf("  (2 t1"))).toBe(
      `  (2 t1      +1.002s (put "k" "1") uncommitted)
  (3 t1      +1.003s (put "k" "2") uncommitted)
  (2 t1      +1.002s (put "k" "1") committed)
  (3 t1      +1.003s (put "k" "2") replaced)
  (3 t2              (noop)) ; a new leader's first entry
(committed 3)
`,
    );
  });

  test("exits with 143 on SIGTERM", async () => {
    using folder = new Folder();
    logIn(folder).enterTerm(1).write(["leader"]);
    const following = new Following(folder);
    await following.stdout.until("(index 1)");
    expect(await following.interrupt("SIGTERM")).toBe(143);
  });

  test.each([0, 4096])(
    "prints every entry across segment rotations, with %i bytes of preallocation",
    async (zeros) => {
      using folder = new Folder();
      const log = logIn(folder, 4096, zeros).enterTerm(1).write(["leader", register]);
      const following = new Following(folder);
      await following.stdout.until("(index 2)");
      for (let n = 3; n <= 100; n++) {
        log.write([put("k", "v".repeat(300))]);
        // Wait only occasionally, so that the command sees both single and multiple rotations.
        if (n % 30 === 0) await following.stdout.until(`(index ${n})`);
      }
      await following.stdout.until("(index 100)");
      expect(log.disk.list().length).toBeGreaterThan(5);
      await following.interrupt();
      expect(following.indexes).toEqual(upTo(100));
      const segments = [...following.stdout.text.matchAll(/\(segment (\d+)\)/g)];
      expect(segments.map(([, number]) => Number(number))).toEqual(upTo(segments.length));
      expect(segments.length).toBe(log.disk.list().length);
    },
  );

  test.each([
    ["only the segment that was being read", 14, false],
    ["segments that have not been read", 40, true],
  ])("continues if the node deletes %s", async (_, count, hasGap) => {
    using folder = new Folder();
    const log = logIn(folder, 4096).enterTerm(1).write(["leader", register]);
    const following = new Following(folder);
    await following.stdout.until("(index 2)");
    for (let n = 0; n < count; n++) log.write([put("k", "v".repeat(300))]);
    log
      .advanceCommit()
      .snapshot()
      .write([put("k", "last")]);
    expect(log.disk.list().filter((name) => name.endsWith(".log"))).toEqual(["node1.log"]);
    await following.stdout.until('"last"');
    expect(await following.interrupt()).toBe(130);
    const { indexes, stderr } = following;
    const next = indexes.find((index, at) => index !== at + 1);
    expect([indexes.at(-1), next !== undefined]).toEqual([count + 3, hasGap]);
    expect(stderr.text).toMatch(hasGap ? `the log continues at entry ${next};` : /^$/);
  });

  test("waits until a partially written record is complete", async () => {
    using folder = new Folder();
    const complete = new LogWriter().enterTerm(1).write(["leader", register]);
    const before = complete.disk.size("node1.log");
    complete.write([put("k", "halves")]);
    const bytes = complete.disk.read("node1.log", 0, 1 << 20);
    const disk = new FileDisk(folder.path, () => {});
    disk.create("node1.log", bytes.slice(0, before));
    const following = new Following(folder);
    await following.stdout.until("(index 2)");
    disk.append("node1.log", bytes.slice(before, before + 85));
    await following.stdout.until(`(batch-header (offset ${before})`);
    disk.append("node1.log", bytes.slice(before + 85));
    await following.stdout.until("halves");
    await following.interrupt();
    expect(following.indexes).toEqual(upTo(3));
  });

  test("continues after the node restarts and removes an unfinished write", async () => {
    using folder = new Folder();
    const log = logIn(folder).enterTerm(1).write(["leader", register]);
    log.disk.append("node1.log", new Uint8Array(50).fill(7));
    const following = new Following(folder);
    await following.stdout.until("(index 2)");
    log
      .restart()
      .enterTerm(2)
      .write([put("k", "after")]);
    await following.stdout.until('"after"');
    await following.interrupt();
    expect(following.indexes).toEqual(upTo(3));
  });

  test("with --key, prints each entry once its outcome is known, and the remaining entries on exit", async () => {
    using folder = new Folder();
    const log = logIn(folder).enterTerm(1).write(["leader", register]).advanceCommit();
    const following = new Following(folder, ["--key", "k"]);
    log.write([put("k", "one"), put("other", "x")]).advanceCommit();
    await following.stdout.until("(committed (written (revision 2)))");
    log.write([put("k", "two")]);
    log.enterTerm(2).write([put("k", "three")], 5);
    await following.stdout.until("(replaced (index 5) (term 2))");
    expect(await following.interrupt()).toBe(130);
    expect(following.stdout.text).toEndWith("(replaces 5 5) (outcome-unknown))\n");
    expect(following.indexes).toEqual([3, 5, 5]);
  });

  test("supports the same filters as the record list", async () => {
    using folder = new Folder();
    const log = logIn(folder).enterTerm(1).write(["leader", register]);
    const following = new Following(folder, ["--kind", "put", "--json"]);
    log.write([put("k", "v")]);
    await following.stdout.until('"op":"put"');
    await following.interrupt();
    expect(following.stdout.text.trimEnd().split("\n")).toHaveLength(1);
  });

  test("exits with 6 if a closed segment has a damaged end", async () => {
    using folder = new Folder();
    const log = logIn(folder, 4096).enterTerm(1).write(["leader", register]);
    while (log.disk.list().length < 2) log.write([put("k", "v".repeat(700))]);
    const closed = folder.file("node1.000000000000001.log");
    const next = folder.file("next");
    renameSync(folder.file("node1.log"), next);
    renameSync(closed, folder.file("node1.log"));
    const following = new Following(folder);
    const { size } = statSync(folder.file("node1.log"));
    await following.stdout.until("(index 2)");
    appendFileSync(folder.file("node1.log"), "noise");
    renameSync(folder.file("node1.log"), closed);
    renameSync(next, folder.file("node1.log"));
    expect(await following.exit).toBe(6);
    expect(following.stderr.text).toContain(`node1.000000000000001.log is damaged at byte ${size}`);
  });

  test("exits with 1 if the log is deleted and replaced by another one", async () => {
    using folder = new Folder();
    logIn(folder).enterTerm(1).write(["leader"]);
    const following = new Following(folder);
    await following.stdout.until("(index 1)");
    rmSync(folder.file("node1.log"));
    logIn(folder).enterTerm(1).write(["leader"]);
    expect(await following.exit).toBe(1);
    expect(following.stderr.text).toContain("error[log-replaced]");
  });

  test("exits with 0 if stdout is closed", async () => {
    using folder = new Folder();
    const log = logIn(folder).enterTerm(1).write(["leader"]);
    const following = new Following(folder);
    await following.stdout.until("(index 1)");
    following.stdout.write = () => {
      throw Object.assign(new Error("broken pipe"), { code: "EPIPE" });
    };
    log.write(["leader"]);
    expect(await following.exit).toBe(0);
  });

  test("is an error if the file is a closed segment", async () => {
    using folder = new Folder();
    const log = logIn(folder, 4096).enterTerm(1).write(["leader", register]);
    while (log.disk.list().length < 2) log.write([put("k", "v".repeat(700))]);
    const stderr = new CapturedOutput();
    const exit = await runCommandLine(rootCommand, {
      argv: ["inspect", folder.file("node1.000000000000001.log"), "--follow"],
      environment: {},
      isStdinTerminal: false,
      stdout: { sink: new CapturedOutput(), isTerminal: false },
      stderr: { sink: stderr, isTerminal: false },
    });
    expect(exit).toBe(2);
    expect(stderr.text).toContain("error[closed-segment]");
  });
});

describe("inspect as a real process", () => {
  const main = join(import.meta.dir, "../../../src/main.ts");
  const spawn = (command: string) =>
    Bun.spawn(["sh", "-c", command], { stdout: "pipe", stderr: "pipe", stdin: "ignore" });

  posixTest("exits without an error if its output pipe is closed", async () => {
    const log = sampleLogWithTail();
    for (let n = 0; n < 200; n++) log.write([put(`k${n}`, "v".repeat(1000))]);
    using folder = Folder.of(log);
    const shell = spawn(
      `{ "${process.execPath}" "${main}" inspect "${folder.file("node1.log")}"; echo exit $? >&2; } | head -1`,
    );
    expect(await new Response(shell.stdout).text()).toStartWith("(header (offset 0)");
    expect(await new Response(shell.stderr).text()).toBe("exit 0\n");
  });

  posixTest("dies of SIGINT after Ctrl-C", async () => {
    using folder = Folder.of(sampleLogWithTail());
    const args = [main, "inspect", folder.file("node1.log"), "--follow"];
    const child = Bun.spawn([process.execPath, ...args], { stdout: "pipe", stdin: "ignore" });
    const reader = child.stdout.getReader();
    await reader.read();
    child.kill("SIGINT");
    await child.exited;
    expect(child.signalCode).toBe("SIGINT");
  });
});
