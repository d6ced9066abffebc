/**
 * The implementation of `#age` when running from source and in the executable. It loads the
 * `age-encryption` package lazily, so that unencrypted backups do not pay for it.
 */

export type Age = typeof import("./age.ts");

export const loadAge = (): Promise<Age> => import("./age.ts");
