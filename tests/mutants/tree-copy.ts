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

export class TreeCopy {
  readonly #root: string;
  readonly #outputPath: string;
  /** Process group of the running detector. */
  #running: number | null = null;

  /** `folder` must be new. The caller removes it. */
  constructor(origin: string, folder: string) {
    this.#root = join(folder, "tree");
    this.#outputPath = join(folder, "output.txt");
    mkdirSync(this.#root, { recursive: true });
    for (const name of copied) {
      cpSync(join(origin, name), join(this.#root, name), { recursive: true });
    }
    symlinkSync(join(origin, "node_modules"), join(this.#root, "node_modules"));
    // Some tests read recorded histories from a folder beside the tree.
    const beside = join(dirname(origin), "shared");
    if (existsSync(beside)) symlinkSync(beside, join(folder, "shared"));
  }

  /** Runs `work` while the mutant is applied. */
  async with(mutant: Mutant, work: () => Promise<void>): Promise<Patched> {
    const path = join(this.#root, "src", mutant.file);
    if (!existsSync(path)) return { kind: "does-not-apply", reason: "its file does not exist" };
    const text = readFileSync(path, "utf8");
    const patched = patch(text, mutant);
    if (patched.kind === "does-not-apply") return patched;
    writeFileSync(path, patched.text);
    try {
      await work();
    } finally {
      writeFileSync(path, text);
    }
    return patched;
  }

  async ask(detector: Detector, msMax: number): Promise<Finding> {
    const began = performance.now();
    // A file instead of a pipe: a process left behind by a failing test would keep the pipe open.
    const output = openSync(this.#outputPath, "w");
    const child = Bun.spawn([process.execPath, ...detector.words], {
      cwd: this.#root,
      env: { ...process.env, NO_COLOR: "1" },
      stdin: "ignore",
      stdout: output,
      stderr: output,
      detached: true,
    });
    this.#running = child.pid;
    let timedOut: boolean = false;
    const alarm = setTimeout(() => {
      timedOut = true;
      this.stop();
    }, msMax);
    const code = await child.exited;
    clearTimeout(alarm);
    this.stop();
    closeSync(output);
    const ms = performance.now() - began;
    if (code === 0) return { detector, ms, noticed: null };
    const text = readFileSync(this.#outputPath, "utf8");
    const seed = runsSeeds(detector) ? lastSeed(text) : null;
    if (!timedOut) return { detector, ms, noticed: { ...noticeIn(text), seed } };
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
