/**
 * A copy of the tree in which mutants are tested one after the other. The working tree is never
 * changed.
 */
import {
  closeSync,
  cpSync,
  existsSync,
  mkdirSync,
  openSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import type { Detector } from "./detectors.ts";
import { type Mutant, type Patched, patch } from "./mutant.ts";

const copied = ["src", "tests", "scripts", "docs", "package.json", "tsconfig.json", "bunfig.toml"];

/** The result of one detector. */
export type Finding = {
  readonly detector: Detector;
  readonly ms: number;
  /** Null if the detector passed, so it did not detect the mutant. */
  readonly noticed: Notice | null;
};

export type Notice = {
  /** The first failed test, or the last output. */
  readonly by: string;
  /** The simulator seed that failed, if any. */
  readonly seed: number | null;
  /** "broken": the copy could not run at all, which gives no information about the tests. */
  readonly kind: "failed" | "hung" | "broken";
};

export type RunOptions = {
  readonly ms: number;
  /** Unlike `ms`, this limit does not depend on what else the machine does. */
  readonly cpuMs?: number;
  readonly env?: Readonly<Record<string, string>>;
};

export type Run = {
  /** "hung": it reached a limit. */
  readonly end: "passed" | "failed" | "hung";
  readonly ms: number;
  readonly cpuMs: number;
  readonly output: string;
};

export class TreeCopy {
  readonly root: string;
  /** For the files that killed tests leave behind. */
  readonly #temporary: string;
  readonly #originals = new Map<string, string>();
  readonly #outputPath: string;
  /** Process group of the running detector. */
  #running: number | null = null;

  /** `folder` must be new. The caller removes it. */
  constructor(origin: string, folder: string) {
    this.root = join(folder, "tree");
    this.#outputPath = join(folder, "output.txt");
    this.#temporary = join(folder, "t");
    mkdirSync(this.root, { recursive: true });
    mkdirSync(this.#temporary);
    for (const name of copied) {
      cpSync(join(origin, name), join(this.root, name), { recursive: true });
    }
    symlinkSync(join(origin, "node_modules"), join(this.root, "node_modules"));
    // Some tests read recorded histories from a folder beside the tree.
    const beside = join(dirname(origin), "shared");
    if (existsSync(beside)) symlinkSync(beside, join(folder, "shared"));
  }

  read(path: string): string {
    return readFileSync(join(this.root, path), "utf8");
  }

  /** Lasts until `restore`. */
  write(path: string, text: string): void {
    if (!this.#originals.has(path) && existsSync(join(this.root, path))) {
      this.#originals.set(path, this.read(path));
    }
    writeFileSync(join(this.root, path), text);
  }

  restore(): void {
    for (const [path, text] of this.#originals) writeFileSync(join(this.root, path), text);
    this.#originals.clear();
  }

  /** Runs `work` while the mutant is applied. */
  async with(mutant: Mutant, work: () => Promise<void>): Promise<Patched> {
    const path = join("src", mutant.file);
    if (!existsSync(join(this.root, path))) {
      return { kind: "does-not-apply", reason: "its file does not exist" };
    }
    const patched = patch(this.read(path), mutant);
    if (patched.kind === "does-not-apply") return patched;
    this.write(path, patched.text);
    try {
      await work();
    } finally {
      this.restore();
    }
    return patched;
  }

  /** Runs bun in the copy. */
  async run(words: readonly string[], limits: RunOptions): Promise<Run> {
    const began = performance.now();
    // A file instead of a pipe: a process left behind by a failing test would keep the pipe open.
    const output = openSync(this.#outputPath, "w");
    const cpuSeconds = limits.cpuMs === undefined ? null : Math.ceil(limits.cpuMs / 1000);
    const limited = `ulimit -c 0; ulimit -t ${cpuSeconds ?? "unlimited"}; exec "$@"`;
    // With one of these, `bun test` does not print the tests that pass.
    const { AGENT, CLAUDECODE, REPL_ID, ...inherited } = process.env;
    const child = Bun.spawn(["sh", "-c", limited, "sh", process.execPath, ...words], {
      cwd: this.root,
      env: {
        ...inherited,
        NO_COLOR: "1",
        TEST_TIMEOUT_MS: "60000",
        TMPDIR: this.#temporary,
        ...limits.env,
      },
      stdin: "ignore",
      stdout: output,
      stderr: output,
      detached: true,
    });
    this.#running = child.pid;
    const alarm = setTimeout(() => this.stop(), limits.ms);
    const code = await child.exited;
    clearTimeout(alarm);
    this.stop();
    closeSync(output);
    const isKilled = child.signalCode === "SIGKILL" || child.signalCode === "SIGXCPU";
    return {
      end: code === 0 ? "passed" : isKilled ? "hung" : "failed",
      ms: performance.now() - began,
      cpuMs: Number(child.resourceUsage()?.cpuTime.total ?? 0) / 1000,
      output: readFileSync(this.#outputPath, "utf8"),
    };
  }

  async ask(detector: Detector, msMax: number): Promise<Finding> {
    const { end, ms, output } = await this.run(detector.words, { ms: msMax });
    if (end === "passed") return { detector, ms, noticed: null };
    const seed = runsSeeds(detector) ? lastSeed(output) : null;
    if (end === "failed") return { detector, ms, noticed: { ...noticeIn(output), seed } };
    const by = `timeout after ${Math.round(msMax / 1000)} s`;
    return { detector, ms, noticed: { by, seed, kind: "hung" } };
  }

  /** Kills the running detector and all its child processes. */
  stop(): void {
    if (this.#running === null) return;
    try {
      process.kill(-this.#running, "SIGKILL");
    } catch {
      // All processes have exited.
    }
    this.#running = null;
  }
}

const runsSeeds = ({ kind }: Detector): boolean => kind !== "units" && kind !== "scenarios";

function noticeIn(text: string): Omit<Notice, "seed"> {
  const test = /^\(fail\) (.*?)(?: \[[\d.]+m?s\])?$/m.exec(text)?.[1];
  const error = /^.*\berror: (.*)$/im.exec(text)?.[1];
  // A test that parses missing output fails with a SyntaxError too.
  const kind = /\b(ReferenceError|SyntaxError(?!: JSON)|Cannot find module)\b/.test(text)
    ? "broken"
    : "failed";
  const by = test ?? error ?? text.trim().split("\n").at(-1) ?? "no output";
  return { by, kind };
}

function lastSeed(text: string): number | null {
  const seed = [...text.matchAll(/\bseed (\d+)/g)].at(-1)?.[1];
  return seed === undefined ? null : Number(seed);
}
