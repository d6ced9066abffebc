/**
 * The seeded bugs: errors of design that no generator of mutants makes. Slips of one line are left
 * to `verify mutants --sample`.
 */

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
];
