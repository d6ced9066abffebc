/**
 * Promise helpers for code that must also run on Node.js 20: a substitute for
 * `Promise.withResolvers`, and `sleep`.
 */
import { must } from "../base/assert.ts";

export type Deferred<T> = {
  readonly promise: Promise<T>;
  readonly resolve: (value: T) => void;
  readonly reject: (error: unknown) => void;
};

export function deferred<T>(): Deferred<T> {
  let functions: Omit<Deferred<T>, "promise"> | null = null;
  const promise = new Promise<T>((resolve, reject) => {
    functions = { resolve, reject };
  });
  return { promise, ...must<Omit<Deferred<T>, "promise">>(functions, "the function has run") };
}

export const sleep = (ms: number): Promise<void> =>
  new Promise((resolve) => setTimeout(resolve, ms));
