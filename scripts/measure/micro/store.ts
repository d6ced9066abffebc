/** Applying committed entries to the store, and reads. */
import { must } from "../../../src/base/assert.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { benchKey } from "../../../src/cli/commands/client/load-generator.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { Counters } from "../../../src/replica/counters.ts";
import { DivergenceCheck } from "../../../src/replica/divergence-check.ts";
import { StateMachine } from "../../../src/replica/state-machine.ts";
import { getOperation, storeLimits } from "../../../src/store/command.ts";
import { readStore } from "../../../src/store/store.ts";
import { Puts } from "../puts.ts";
import { type Bench, type Case, microCase } from "./case.ts";

const inputs = 256;

export function storeCases(): readonly Case[] {
  return [...casesOf(100), ...casesOf(10_000)];
}

function casesOf(keys: number): readonly Case[] {
  const among = `among ${keys.toLocaleString("en")} keys`;
  return [
    microCase({
      name: `store: a put decoded and applied ${among}`,
      times: inputs,
      make: () => applying(keys),
    }),
    microCase({ name: `store: a get ${among}`, times: inputs, make: () => reading(keys) }),
  ];
}

type Filled = { readonly machine: StateMachine; readonly source: Puts };

/** All keys exist. */
function filled(keys: number): Filled {
  const machine = new StateMachine(null, () => storeLimits, new DivergenceCheck(new Counters()));
  const source = new Puts({ keys, valueBytes: 64, order: "each-once-first" });
  for (const entry of source.entries(keys + 1)) machine.apply(entry, null);
  return { machine, source };
}

function applying(keys: number): Bench<readonly Entry[]> {
  const { machine, source } = filled(keys);
  return {
    prepare: () => source.entries(inputs),
    work: (entries) => {
      for (const entry of entries) machine.apply(entry, null);
    },
  };
}

function reading(keys: number): Bench<readonly string[]> {
  const { machine } = filled(keys);
  const random = seededRandom(9);
  const key = (): string => benchKey(random.below(keys), keys);
  return {
    prepare: () => Array.from({ length: inputs }, key),
    work: (wanted) => {
      for (const one of wanted) {
        const reply = readStore(machine.store, getOperation(one));
        must(reply.kind === "found" ? reply : null, "every key is there");
      }
    },
  };
}
