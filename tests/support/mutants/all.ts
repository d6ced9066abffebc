/**
 * All seeded bugs. These are design errors that a mutant generator would not produce. Simple
 * one-line mistakes are covered by `verify mutants --sample`.
 */

import { cacheMutants } from "./caches.ts";
import { durabilityMutants } from "./durability.ts";
import { encryptionMutants } from "./encryption.ts";
import type { Mutant } from "./mutant.ts";
import { raftMutants } from "./raft.ts";
import { rightsMutants } from "./rights.ts";

export const mutants: readonly Mutant[] = [
  ...raftMutants,
  ...durabilityMutants,
  ...encryptionMutants,
  ...rightsMutants,
  ...cacheMutants,
];
