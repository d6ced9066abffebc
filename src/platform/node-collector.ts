/** Gives access to V8's garbage collector on Node.js and Deno. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** Collects this thread's heap, or only its young generation. */
type Collect = (options?: { readonly type: "minor" }) => void;

const attemptsMax = 3;

/** Returns a function that collects garbage. It asks V8 for `gc` on its first call. */
export function createNodeCollector(): Collect {
  let collect = (globalThis as { gc?: Collect }).gc;
  // `gc` must get no argument for a full collection, so the arguments are passed on unchanged.
  return (...options) => {
    collect ??= exposeCollector();
    collect(...options);
  };
}

/**
 * V8 exposes `gc` only in contexts that are created while `--expose-gc` is set. All threads share
 * that flag, so an attempt can fail because another thread has just cleared it.
 */
function exposeCollector(): Collect {
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    setFlagsFromString("--expose-gc");
    const collect = runInNewContext("globalThis.gc") as Collect | undefined;
    setFlagsFromString("--no-expose-gc");
    if (collect !== undefined) return collect;
  }
  return () => undefined;
}
