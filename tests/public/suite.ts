/**
 * Declares the tests in behavior/, which describe the documented behavior of the product. They use
 * only public calls, so that they can run in every setup and against the last release.
 *
 *     test("a deleted key is gone", async (t) => { await t.boat.delete("k"); … });
 *
 * The functions can be combined, as in `test.long.alone(…)`. See context.ts for the argument `t`.
 */
import { expect } from "bun:test";
import type { BoatError } from "../../src/index.ts";
import type { Context } from "./context.ts";
import { type SetupName, setupNames } from "./results.ts";

type Needs = {
  readonly setups: readonly SetupName[];
  readonly isAlone: boolean;
  readonly isLong: boolean;
};

export type Behavior = Needs & {
  readonly name: string;
  readonly body: (t: Context) => Promise<unknown>;
};

type Declare = {
  (name: string, body: Behavior["body"]): void;
  /** No other test uses the store at the same time, so the test can compact it or kill a node. */
  readonly alone: Declare;
  /** The test runs only in the long tier, because it is slow or needs the executable. */
  readonly long: Declare;
  /** The test runs only in a `testCluster` of three nodes, because it needs `t.cluster` or lets much time pass. */
  readonly simulated: Declare;
  /** The test runs only in the setups with real nodes. */
  readonly real: Declare;
  /** The test connects with a named key, which is impossible if the store has no port. */
  readonly withKeys: Declare;
  /** The test calls `open` on folders of its own, so it runs only in the embedded setup. */
  readonly embedded: Declare;
};

export const behaviors: Behavior[] = [];

function declareWith(needs: Needs): Declare {
  const declare = (name: string, body: Behavior["body"]): void => {
    if (behaviors.some((known) => known.name === name)) throw new Error(`duplicate test: ${name}`);
    behaviors.push({ ...needs, name, body });
  };
  const onlyIn = (isWanted: (setup: SetupName) => boolean) => ({
    get: () => declareWith({ ...needs, setups: needs.setups.filter(isWanted) }),
  });
  return Object.defineProperties(declare, {
    alone: { get: () => declareWith({ ...needs, isAlone: true }) },
    long: { get: () => declareWith({ ...needs, isLong: true }) },
    simulated: onlyIn((setup) => setup === "testCluster"),
    real: onlyIn((setup) => setup !== "testCluster"),
    withKeys: onlyIn((setup) => setup !== "embedded" && setup !== "shared"),
    embedded: onlyIn((setup) => setup === "embedded"),
  }) as Declare;
}

export const test = declareWith({ setups: setupNames, isAlone: false, isLong: false });

/** Returns the error that a call throws or rejects with. */
export const errorOf = (call: Promise<unknown> | (() => unknown)): Promise<BoatError> =>
  (typeof call === "function" ? Promise.try(call) : call).then(
    () => expect.unreachable("the call succeeded"),
    (error) => error,
  );

export const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

export const keysOf = (items: readonly { readonly key: string }[]): string[] =>
  items.map(({ key }) => key);

/** Returns a promise, `opened`, that the test resolves by calling `open`. */
export function gate(): { opened: Promise<void>; open: () => void } {
  const { promise, resolve } = Promise.withResolvers<void>();
  return { opened: promise, open: resolve };
}

export const untilAborted = (signal: AbortSignal): Promise<unknown> =>
  new Promise((resolve) => {
    if (signal.aborted) resolve(undefined);
    signal.addEventListener("abort", resolve);
  });
