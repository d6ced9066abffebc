/**
 * Lets a client list a key range even if the client's credential (a named key) grants access to
 * only part of the range. This module fetches the client's permissions only after a list request
 * has been denied, so a client with full access sends no extra request.
 */

import { OperatorError } from "../../../base/error.ts";
import { readSelf, type Self } from "../../../connection/named-keys.ts";
import { canBeSplit, withinRights } from "../../../connection/visible-keys.ts";
import {
  covers,
  type Intervals,
  intersect,
  prefixInterval,
  rightsOf,
} from "../../../operations/rights.ts";
import { sourceOf } from "./backup-source.ts";
import type { Committed, OperationRequest, OperationScope } from "./context.ts";
import { execute } from "./run-operation.ts";

/** Returns the ranges that the client may read. A named key covers caches from their level on. */
export async function readableBy(scope: OperationScope, { grants }: Self): Promise<Intervals> {
  const withCaches = rightsOf(grants, { hasCaches: true }).read;
  const withoutCaches = rightsOf(grants).read;
  const isSame = withCaches.every((interval) => covers(withoutCaches, interval));
  return isSame || (await sourceOf(scope).hasCaches()) ? withCaches : withoutCaches;
}

export class VisibleReads {
  readonly #scope: OperationScope;
  /** The key ranges that the client may read. Null until a request has been denied. */
  #readable: Intervals | null = null;

  constructor(scope: OperationScope) {
    this.#scope = scope;
  }

  /**
   * True if results are limited to what the client may read. This is the `partial` field of the
   * JSON output.
   */
  get partial(): true | undefined {
    return this.#readable === null ? undefined : true;
  }

  /**
   * Like `execute`, but restricts a list or count operation to the key ranges that the client may
   * read. The request fails with a permission error only if the requested prefix lies entirely
   * outside those ranges.
   */
  readonly execute = async (request: OperationRequest): Promise<Committed> => {
    const { operation } = request;
    const scope = this.#scope;
    if (!canBeSplit(operation)) return execute(scope, request);
    if (this.#readable === null) {
      try {
        return await execute(scope, request);
      } catch (error) {
        if (!(error instanceof OperatorError && error.details.code === "not-permitted"))
          throw error;
        const self = await readSelf(async (query) => {
          return (await execute(scope, { ...request, operation: query })).reply;
        });
        this.#readable = await readableBy(scope, self);
      }
    }
    if (intersect(this.#readable, [prefixInterval(operation.prefix)]).length === 0)
      return execute(scope, request);
    const results: Committed[] = [];
    const reply = await withinRights(async (part) => {
      const result = await execute(scope, { ...request, operation: part });
      results.push(result);
      return result.reply;
    }, this.#readable)(operation);
    // The list or count operation was split into one request per readable range. All of those
    // requests used the first response's revision, so the combined reply is exactly as stale as
    // that response.
    return { ...results[0]!, reply };
  };

  async warnIfPartial(): Promise<void> {
    const { output, messages } = this.#scope.context;
    if (this.partial && output.format === "text")
      await messages.printLine("showing only the keys that the named key may read");
  }
}
