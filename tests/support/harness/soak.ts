/** Chooses the cases that a long test runs in the gate. A soak run includes all cases. */
import { isSoak } from "./real-cluster.ts";

/** Returns the first and the last release of a list, so that the gate does not grow with each one. */
export const oldestAndNewest = <Release>(releases: readonly Release[]): Release[] =>
  releases.filter((_, at) => isSoak || at === 0 || at === releases.length - 1);

/** Returns every `stride`th case, starting with the first. */
export const gateSample = <Case>(cases: readonly Case[], stride: number): Case[] =>
  cases.filter((_, at) => isSoak || at % stride === 0);
