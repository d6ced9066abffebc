/**
 * Cache handler for Next.js. Next.js has two interfaces: it creates an instance of `cacheHandler` for
 * each request, and calls the methods of `cacheHandlers` on the exported object. One class has both,
 * so an application needs only one module.
 */
import type { Boat } from "../library/boat.ts";
import { SharedEntries } from "./next/entries.ts";
import { RequestHandler, type ServerContext } from "./next/request-handler.ts";
import { useCacheHandler } from "./next/use-cache.ts";
import { checkAdapterOptions, invalidArgument, type OptionRules } from "./options.ts";

const rules: OptionRules = {
  honored: ["cache"],
  expiryAdvice: "remove it, because Next.js sets the lifetime of each entry",
};

/** The default export of a module that `cacheHandler` and `cacheHandlers` name. Only Next.js calls it. */
export type NextCacheHandler = new (context: never) => object;

/**
 * Creates the handler for ISR, route handlers, `fetch` and `use cache`. It keeps their entries in the
 * cache named by `cache` (default: `next`), which requires feature level 12.
 *
 * `getClient` is called on first use, and again if it has failed. `next build` never calls it.
 */
export function createCacheHandler(
  getClient: () => Boat | PromiseLike<Boat>,
  options: { readonly cache?: string } = {},
): NextCacheHandler {
  if (typeof getClient !== "function")
    throw invalidArgument(
      "createCacheHandler: pass a function that returns the client, such as `() => connect()`, so that `next build` needs no cluster",
    );
  checkAdapterOptions("createCacheHandler", options, rules);
  const { cache = "next" } = options;
  if (typeof cache !== "string" || cache === "")
    throw invalidArgument("createCacheHandler: `cache` must be a string that is not empty");
  const entries = new SharedEntries(async () => (await getClient()).cache(cache));

  class BoatCacheHandler extends RequestHandler {
    constructor(context: ServerContext) {
      super(entries, context);
    }
  }
  return Object.assign(BoatCacheHandler, useCacheHandler(entries));
}
