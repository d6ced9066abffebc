/** Bun's own modules, for code that also runs on Node.js, where an import of them fails. Each function returns null there. */

const load = (name: string): unknown =>
  process.versions.bun === undefined ? null : process.getBuiltinModule(name);

export type Ffi = typeof import("bun:ffi");

export const loadFfi = (): Ffi | null => load("bun:ffi") as Ffi | null;

export const loadJsc = (): typeof import("bun:jsc") | null =>
  load("bun:jsc") as typeof import("bun:jsc") | null;
