/**
 * `client get`, `client ls` and `client history`. By default, `ls` reads all pages at the revision
 * of the first page, and fails if that revision is compacted before the last page has been read.
 */

import { keyJson } from "../../../base/bytes.ts";
import { noRevision, type Revision } from "../../../base/ids.ts";
import type { ReadConsistency } from "../../../client/request.ts";
import * as pages from "../../../connection/pages.ts";
import {
  type CountOperation,
  getOperation,
  type HistoryOperation,
  type ListOperation,
  listAllKeys,
} from "../../../operations/command.ts";
import {
  argument,
  countIn,
  duration,
  flag,
  keyType,
  option,
  optionalArgument,
  rangeEndType,
  revisionType,
  type ValueType,
} from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { type CommandInput, command } from "../../command.ts";
import { clientArgs, type OperationScope, withConnection } from "./context.ts";
import { KeyLines } from "./key-lines.ts";
import { ListPrinter } from "./list-printer.ts";
import { type ListResult, printHistory, printList } from "./print-results.ts";
import { isRevisionUnavailable } from "./request-errors.ts";
import { readResult, runOperation } from "./run-operation.ts";
import { VisibleReads } from "./visible-reads.ts";

export const atRevision: ValueType<Revision> = {
  ...revisionType,
  /**
   * Rejects revision 0. The store has no such revision, and would interpret 0 as "the current
   * revision".
   */
  parse: (word) => revisionType.parse(word) || null,
};

const consistencyArgs = {
  any: flag("Linearizable read from any node, which takes load off the leader"),
  stale: flag("Read from any node, even without a leader; the latest writes may be missing"),
  "max-staleness": option("Stale read that includes all writes older than this", duration),
  logged: flag("Linearizable read that is recorded in the log"),
} as const;

type ReadOptions = {
  readonly consistency?: ReadConsistency;
  readonly ageMsMax?: number | undefined;
};

const consistencies = {
  "--any": "anywhere",
  "--stale": "stale",
  "--max-staleness": "stale",
  "--logged": "logged",
} as const;

function parseConsistency({
  args,
  context,
}: Pick<CommandInput<typeof consistencyArgs>, "args" | "context">): ReadOptions {
  const { "max-staleness": ageMsMax, stale } = args;
  // `--stale --max-staleness D` is the same as `--max-staleness D`.
  const call = { context, args: { ...args, stale: stale === true && ageMsMax === undefined } };
  const flag = pickExclusive(call, ["--any", "--stale", "--max-staleness", "--logged"]);
  return {
    consistency: flag === null ? "linearizable" : consistencies[flag],
    ageMsMax: flag === "--max-staleness" ? ageMsMax : undefined,
  };
}

export const getCommand = command({
  description: "Print the value of a key. Exit 1 if the key does not exist.",
  args: {
    key: argument("The key", keyType),
    at: option("Print the value at this revision (default: the current one)", atRevision),
    ...consistencyArgs,
    revision: flag("Print the key's revision instead of its value"),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client get color": "print the value",
    "rusty-boat client get photo > boat.jpg": "save the exact bytes",
    "rusty-boat client get color --revision": "print the revision for put --if-revision",
    "rusty-boat client get color --stale": "read even without a leader",
    "rusty-boat client get color --max-staleness 2s": "miss at most the last 2 s of writes",
  },
  onlyLists: true,
  run(call) {
    const { args, context } = call;
    const request = { operation: getOperation(args.key, args.at), ...parseConsistency(call) };
    if (args.revision !== true) return runOperation(call, request);
    return withConnection(call, async (scope) => {
      const { revision } = await readResult(scope, request);
      return context.output.print({
        text: () => `${revision}`,
        json: () => ({ ok: true, key: keyJson(args.key), revision }),
      });
    });
  },
});

const limitMax = 10_000_000;

export const listCommand = command({
  description: "List keys in byte order.",
  args: {
    prefix: optionalArgument("List only keys with this prefix", keyType),
    from: option("First key of the range", keyType),
    to: option("End of the range (exclusive)", rangeEndType),
    values: flag("Print the values too"),
    limit: option("Maximum number of keys (default: all)", countIn({ min: 1, max: limitMax })),
    "count-only": flag("Print only the number of keys"),
    reverse: flag("List in reverse order"),
    at: option("List the keys at this revision (default: the current one)", atRevision),
    latest: flag(
      "Read each page of a long list at the latest revision, instead of all pages at one revision",
    ),
    ...consistencyArgs,
    ...clientArgs,
  },
  examples: {
    "rusty-boat client ls": "list all keys, one per line",
    "rusty-boat client ls user/ --values --limit 20": "list 20 keys with their values",
    "rusty-boat client ls --from user/b --to user/d": "list a range",
    "rusty-boat client ls log/ --reverse --limit 5": "list the last 5 keys",
    "rusty-boat client ls user/ --count-only": "count the users",
    "rusty-boat client ls --json | jq -r '.items[].key'": "for scripts",
  },
  onlyLists: true,
  run(call) {
    const { args } = call;
    const isLatest = pickExclusive(call, ["--at", "--latest"]) === "--latest";
    const keysMax = args.limit ?? Number.POSITIVE_INFINITY;
    const operation = listOperation(isLatest ? { ...args, at: undefined } : args);
    const listing = {
      operation,
      isLatest,
      isReversed: args.reverse,
      keysMax,
      ...parseConsistency(call),
    };
    const isCount = ["--values", "--limit", "--latest"]
      .map((name) => pickExclusive(call, ["--count-only", name]))
      .every((name) => name === "--count-only");
    return withConnection(call, async (scope) => {
      const reads = new VisibleReads(scope);
      await (isCount ? printCount : listAll)(scope, listing, reads);
      await reads.warnIfPartial();
    });
  },
});

/** Builds the list operation for the flags of `ls` or `export`. */
export const listOperation = (args: {
  readonly prefix?: string | undefined;
  readonly from?: string | undefined;
  readonly to?: string | undefined;
  readonly at?: Revision | undefined;
  readonly values?: boolean | undefined;
}): ListOperation => ({
  ...listAllKeys,
  prefix: args.prefix ?? "",
  from: args.from ?? "",
  to: args.to ?? "",
  revision: args.at ?? noRevision,
  includeValues: args.values === true,
});

export type ListRequest = ReadOptions &
  pages.OrderedPageOptions & { readonly operation: ListOperation };

/**
 * One page of a list. `revision` is the revision at which all pages were read, or null if each page
 * was read at its own revision. For a stale read, `ageMs` is how far out of date the page may be.
 */
type ListPage = Pick<ListResult, "items" | "hasMore" | "revision" | "ageMs" | "partial">;

/**
 * Yields pages until the list ends or `keysMax` keys have been read. If the next page cannot be
 * read at the same revision, throws an error that `isRevisionUnavailable` recognizes.
 */
async function* readPages(
  scope: OperationScope,
  { operation: first, isLatest, isReversed, keysMax, ...options }: ListRequest,
  reads: VisibleReads,
): AsyncGenerator<ListPage> {
  const pin = {};
  const read = async (operation: ListOperation) => {
    const request = { ...options, operation, pin };
    const committed = await reads.execute(request);
    const page = await readResult(scope, request, async () => committed);
    return { ...page, ageMs: committed.ageMs };
  };
  for await (const page of pages.readPagesInOrder(read, first, {
    isLatest,
    isReversed,
    keysMax,
  }))
    yield { ...page, revision: isLatest === true ? null : page.revision, partial: reads.partial };
}

/**
 * How many times to try reading a complete list at one revision, for JSON or s-expression output.
 */
const attemptsMax = 3;

async function listAll(
  scope: OperationScope,
  listing: ListRequest,
  reads: VisibleReads,
): Promise<void> {
  const common = { prefix: listing.operation.prefix, truncatedBy: "by-limit" } as const;
  const { output } = scope.context;
  if (output.format === "text") {
    const lines = new KeyLines(output, common.prefix);
    let keysRead = 0;
    for await (const page of readPages(scope, listing, reads)) {
      keysRead += page.items.length;
      const hasMore = page.hasMore && keysRead === listing.keysMax;
      await printList(
        scope,
        { ...page, ...common, hasMore },
        { lines, isLast: hasMore || !page.hasMore },
      );
    }
    return;
  }
  for (let attempt = 1; ; attempt++) {
    using printer = new ListPrinter(output, output.format);
    try {
      for await (const page of readPages(scope, listing, reads))
        await printer.add({ ...page, ...common });
      return await printer.end();
    } catch (error) {
      if (printer.hasPrinted || attempt === attemptsMax || !isRevisionUnavailable(error))
        throw error;
    }
  }
}

async function printCount(
  scope: OperationScope,
  { operation: range, consistency, ageMsMax }: ListRequest,
  reads: VisibleReads,
): Promise<void> {
  const options = { consistency: consistency ?? "linearizable", ageMsMax, pin: {} };
  const readCount = (operation: CountOperation) =>
    readResult(scope, { ...options, operation }, reads.execute);
  const { keys: count, revision } = await pages.countPages(readCount, range, range.revision);
  await scope.context.output.print({
    text: () => `${count}`,
    json: () => ({
      ok: true,
      prefix: keyJson(range.prefix),
      revision,
      count,
      partial: reads.partial,
    }),
  });
}

const versionsMax = 1_000_000;

export const historyCommand = command({
  description: "Print the versions of a key, newest first.",
  args: {
    key: argument("The key", keyType),
    limit: option("Maximum number of versions", countIn({ min: 1, max: versionsMax }), {
      default: "100",
    }),
    ...consistencyArgs,
    ...clientArgs,
  },
  examples: {
    "rusty-boat client history color": "print the revision and value of each version",
    "rusty-boat inspect data/node1.log --key color": "include rejected and replaced writes",
  },
  onlyLists: true,
  run(call) {
    const { key, limit } = call.args;
    const readOptions = { ...parseConsistency(call), pin: {} };
    return withConnection(call, async (scope) => {
      const read = (operation: HistoryOperation) =>
        readResult(scope, { operation, ...readOptions });
      return printHistory(scope, key, await pages.readHistory(read, key, limit));
    });
  },
});
