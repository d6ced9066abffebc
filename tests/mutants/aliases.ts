/** Seeded bugs of the aliases that keep the names of earlier releases working. */
import type { Mutant } from "./mutant.ts";

export const aliasMutants: readonly Mutant[] = [
  {
    name: "old-field-replaces-a-current-one",
    why: "A field of the latest release changes its meaning.",
    file: "cli/aliases/alias.ts",
    before: "if (current !== undefined) return value;",
    after: "",
  },
  {
    name: "invalid-old-variable-is-an-error",
    why: "`cluster recover` fails if RUSTY_BOAT_NODES has the addresses for the client.",
    file: "cli/args/parse-args.ts",
    before: "collectErrors([], () => checkValue(flag, command)) !== null",
    after: "flag !== null",
  },
  {
    name: "variant-ignores-other-flags",
    why: "`inspect --verify --repair-copy` copies the log and does not verify it.",
    file: "cli/args/parse-args.ts",
    before: "if (other === undefined) return named(",
    after: "if (variant !== null) return named(",
  },
];
