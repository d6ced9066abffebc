/**
 * A copy of the source tree in which mutants are tested one at a time, so that the working tree is
 * never modified.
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
import { plainTestEnvironment } from "../../../scripts/shared/programs.ts";
import type { Detector } from "./detectors.ts";
import { type Mutant, type Patched, patch } from "./mutant.ts";

const copied = ["src", "tests", "scripts", "docs", "package.json", "tsconfig.json", "bunfig.toml"];

/** The result of running one detector. */
export type Finding = {
  readonly detector: Detector;
  readonly ms: number;
  /** Details of the failure, or null if the detector passed and therefore missed the mutant. */
  readonly noticed: Notice | null;
};

export type Notice = {
  /** The name of the first failed test, or else an error message or the last line of output. */
  readonly by: string;
  /** The simulator seed that failed, if any. */
  readonly seed: number | null;
  /**
   * How the detector failed. "broken" means that the patched code could not run at all, which says
   * nothing about the tests.
   */
  readonly kind: "failed" | "hung" | "broken";
};

export type RunOptions = {
  readonly ms: number;
  /** CPU time limit. Unlike the wall-clock limit `ms`, it does not depend on the machine's load. */
  readonly cpuMs?: number;
  readonly env?: Readonly<Record<string, string>>;
};

export type Run = {
  /** How the run ended. "hung" means that it was killed for exceeding a time limit. */
  readonly end: "passed" | "failed" | "hung";
  readonly ms: number;
  readonly cpuMs: number;
  readonly output: string;
};

export class TreeCopy {
  readonly root: string;
  /** The tests' TMPDIR, which collects the files that killed tests leave behind. */
  readonly #temporary: string;
  readonly #originals = new Map<string, string>();
  readonly #outputPath: string;
  /** The process group ID of the running detector, or null if none is running. */
  #running: number | null = null;

  /**
   * Copies the tree from `origin` into `folder`, which must be new. The caller is responsible for
   * removing the folder.
   */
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
    // Some tests read recorded histories from a folder next to the source tree.
    const beside = join(dirname(origin), "shared");
    if (existsSync(beside)) symlinkSync(beside, join(folder, "shared"));
  }

  read(path: string): string {
    return readFileSync(join(this.root, path), "utf8");
  }

  /** Writes a file in the copy. `restore` reverts the change if the file already existed. */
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

  /** Applies the mutant, runs `work`, and then reverts the mutant. */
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

  /** Runs bun in the copy with the given arguments and time limits. */
  async run(words: readonly string[], limits: RunOptions): Promise<Run> {
    const began = performance.now();
    // Output goes to a file, because a process left behind by a failing test would keep a pipe
    // open.
    const output = openSync(this.#outputPath, "w");
    const cpuSeconds = limits.cpuMs === undefined ? null : Math.ceil(limits.cpuMs / 1000);
    const limited = `ulimit -c 0; ulimit -t ${cpuSeconds ?? "unlimited"}; exec "$@"`;
    const child = Bun.spawn(["sh", "-c", limited, "sh", process.execPath, ...words], {
      cwd: this.root,
      env: {
        ...plainTestEnvironment(),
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
    const env = { TEST_SWEEPS: "1" };
    const { end, ms, output } = await this.run(detector.words, { ms: msMax, env });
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
      // All processes in the group have already exited.
    }
    this.#running = null;
  }
}

const runsSeeds = ({ kind }: Detector): boolean => kind !== "units" && kind !== "scenarios";

function noticeIn(text: string): Omit<Notice, "seed"> {
  const test = /^\(fail\) (.*?)(?: \[[\d.]+m?s\])?$/m.exec(text)?.[1];
  const error = /^.*\berror: (.*)$/im.exec(text)?.[1];
  // JSON syntax errors do not count as "broken", because a test that parses missing output also
  // throws them.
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
