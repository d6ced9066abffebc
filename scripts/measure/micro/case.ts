/** One part of the request path that is measured separately. */

/**
 * `make` creates the environment. `prepare` creates the input of `work`, and only `work` is
 * measured. It repeats the operation `times` times, so that reading the clock has no influence.
 */
export type Case = {
  readonly name: string;
  readonly times: number;
  readonly make: () => Bench<unknown>;
};

export type Bench<T> = {
  readonly prepare: () => T;
  readonly work: (prepared: T) => unknown;
  /** Removes resources other than memory. */
  readonly close?: () => void;
};

/** Keeps the type of the input private to the two functions. */
export const microCase = <T>(parts: Omit<Case, "make"> & { make: () => Bench<T> }): Case => ({
  ...parts,
  make: () => {
    const { work, ...rest } = parts.make();
    return { ...rest, work: (prepared) => work(prepared as T) };
  },
});

/** Uses the same inputs for every run. */
export const repeated = <T>(
  name: string,
  inputs: readonly T[],
  work: (input: T) => unknown,
): Case =>
  microCase({
    name,
    times: inputs.length,
    make: () => ({
      prepare: () => inputs,
      work: (all) => {
        let last: unknown;
        for (const input of all) last = work(input);
        return last;
      },
    }),
  });
