/** Records how long each test file takes, and lists the slowest ones. */
import { existsSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";

export class TestTimings {
  readonly #folder: string;
  readonly #paths: string[] = [];

  constructor(folder: string) {
    mkdirSync(folder, { recursive: true });
    this.#folder = folder;
  }

  /** Returns the flags that make one run of `bun test` record its durations. */
  record(suiteName: string): readonly string[] {
    const path = join(this.#folder, `${suiteName.replaceAll(/\W+/g, "-")}.json`);
    // Bun would keep the durations of files that no longer run.
    rmSync(path, { force: true });
    this.#paths.push(path);
    return ["--update-timings", `--timings=${path}`];
  }

  /** Returns one line for each of the slowest files. A run that has crashed contributes none. */
  formatSlowest(count: number): readonly string[] {
    return this.#paths
      .filter((path) => existsSync(path))
      .flatMap((path) => Object.entries<number>(JSON.parse(readFileSync(path, "utf8")).files))
      .sort(([, oneMs], [, otherMs]) => otherMs - oneMs)
      .slice(0, count)
      .map(([file, ms]) => `${(ms / 1000).toFixed(1).padStart(7)} s  ${file}`);
  }
}
