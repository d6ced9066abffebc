/** Runs the first seeds of each fuzz target as ordinary tests. */
import { expect, test } from "bun:test";
import { replayCommand, runSeed, type Target } from "./target.ts";

export function testTargets(...targets: readonly (readonly [Target, seeds: number])[]): void {
  for (const [target, seeds] of targets) {
    test(`${target.name}: each of ${seeds} inputs is parsed or rejected with a typed error`, async () => {
      const unreached = new Set(target.reaches);
      for (let seed = 1; seed <= seeds; seed++) {
        const failure = await runSeed(target, seed, (situation) => unreached.delete(situation));
        expect(failure, replayCommand(target.name, seed)).toBeNull();
      }
      expect([...unreached], "situations that no input has reached").toEqual([]);
    });
  }
}
