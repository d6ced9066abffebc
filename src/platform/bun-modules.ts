/**
 * Loads Bun's built-in modules for code that must also run on Node.js, where importing them would
 * fail. On Node.js, every function here returns null.
 */

const load = (name: string): unknown =>
  process.versions.bun === undefined ? null : process.getBuiltinModule(name);

export type Ffi = typeof import("bun:ffi");

export const loadFfi = (): Ffi | null => load("bun:ffi") as Ffi | null;

export const loadJsc = (): typeof import("bun:jsc") | null =>
  load("bun:jsc") as typeof import("bun:jsc") | null;
