/** The first seeds of the fuzzer, as tests. */
import { expect, test } from "bun:test";
import { replayCommand, runSeed, type Target } from "./target.ts";

export function testTargets(...targets: readonly (readonly [Target, seeds: number])[]): void {
  for (const [target, seeds] of targets) {
    test(`${target.name}: ${seeds} inputs give a value or a typed refusal`, async () => {
      const unreached = new Set(target.reaches);
      for (let seed = 1; seed <= seeds; seed++) {
        const failure = await runSeed(target, seed, (situation) => unreached.delete(situation));
        expect(failure, replayCommand(target.name, seed)).toBeNull();
      }
      expect([...unreached], "situations that no input has reached").toEqual([]);
    });
  }
}
