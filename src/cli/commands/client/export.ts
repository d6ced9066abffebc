/**
 * `client export` prints all keys as of one revision. The format is described in
 * backup/export-format.ts.
 */

import { ExportLines } from "../../../backup/export-format.ts";
import { UnknownTtls } from "../../../backup/key-copy.ts";
import { type BackupSource, CompactedError } from "../../../backup/source.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { formatJson } from "../../../base/safe-message.ts";
import { restoreIncompleteError } from "../../../client/restore-mark.ts";
import type { ListOperation } from "../../../operations/command.ts";
import { flag, keyType, option, optionalArgument, rangeEndType } from "../../args/flag-values.ts";
import { command } from "../../command.ts";
import { pluralize } from "../../output/format-values.ts";
import { sourceOf } from "./backup-source.ts";
import { clientArgs, type OperationScope, throwIfInterrupted, withConnection } from "./context.ts";
import { atRevision, listOperation } from "./read-commands.ts";

export const exportCommand = command({
  description: "Print all keys and values at one revision as JSON lines.",
  args: {
    prefix: optionalArgument("Export only keys with this prefix", keyType),
    from: option("First key of the range", keyType),
    to: option("End of the range (exclusive)", rangeEndType),
    at: option(
      "Export this revision, unless it has been compacted (default: the current revision)",
      atRevision,
    ),
    stale: flag("Read from any node, even without a leader; the latest writes may be missing"),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client export > backup.jsonl": "export all keys",
    "rusty-boat client export user/ | jq -r .key": "print the keys that start with user/",
    "rusty-boat client export --stale > rescue.jsonl": "export from a cluster without a quorum",
  },
  onlyLists: true,
  run(call) {
    const { args } = call;
    const operation = listOperation({ ...args, values: true });
    const consistency = args.stale === true ? "stale" : "linearizable";
    return withConnection(call, (scope) =>
      exportAll(scope, sourceOf(scope, consistency), operation),
    );
  },
});

async function exportAll(
  scope: OperationScope,
  source: BackupSource,
  operation: ListOperation,
): Promise<void> {
  const { output, messages } = scope.context;
  const { prefix } = operation;
  if (scope.context.line.commandLineFlags.get("sexpr") === "true")
    await messages.printLine(
      "warning: exports are always JSON; for s-expressions, use `client ls --values --sexpr` or `inspect FILE --at last`",
    );
  const lines = new ExportLines();
  const { id: store, restoreMark } = await source.identity();
  if (restoreMark !== null) throw restoreIncompleteError("cannot export the keys", restoreMark);
  const hasAuth = await source.hasEtcdAuth();
  const leadMs = await source.leadMs();
  const unknownTtls = new UnknownTtls();
  let exported: number | null = null;
  const onNoFile = ({ message }: OperatorError): void =>
    void messages.printLine(`warning: ${message}; heavy write traffic may abort this export`);
  try {
    for await (const { copy, items } of source.stream(operation, onNoFile)) {
      const { revision } = copy;
      if (exported === null) {
        const cluster = copy.ttls.size === 0 ? null : await source.clusterId();
        await output.printJson(lines.first({ prefix, revision, store, cluster, hasAuth, leadMs }));
      }
      exported = revision;
      for (const item of items) await output.printJson(lines.key(item, (id) => copy.ttlOf(id)));
      for (const item of items) unknownTtls.check(copy, item);
      throwIfInterrupted(scope.connection);
    }
  } catch (error) {
    if (!(error instanceof CompactedError)) throw error;
    if (operation.revision > 0 && lines.keys === 0)
      throw revisionUnavailableError(operation.revision);
    throw incompleteExportError(error, lines.keys);
  }
  await output.printLine(formatJson(lines.last()));
  await output.flush();
  for (const warning of unknownTtls.warnings) await messages.printLine(`warning: ${warning}`);
  if (messages.isTerminal && !output.isTerminal) {
    await messages.printLine(`exported ${pluralize(lines.keys, "key")} at revision ${exported}`);
  }
}

const revisionUnavailableError = (revision: number): OperatorError =>
  new OperatorError({
    code: "revision-unavailable",
    message: `cannot export revision ${revision}`,
    reason: "it has been compacted, or the node has not applied it yet",
    suggestions: [
      "omit --at to export the current revision",
      { purpose: "read older states from a node's log", command: "inspect FILE --at INDEX" },
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was exported",
  });

/**
 * Creates the error for an export that stopped partway. The output lacks its closing line, so
 * `import` will reject it.
 */
const incompleteExportError = ({ details }: OperatorError, keys: number): OperatorError =>
  new OperatorError({
    ...details,
    message: `the export is incomplete: it ended after ${keys} keys`,
    suggestions: ["export again, or export in parts with a prefix, --from or --to"],
    effect: "the output is incomplete: its last line is missing",
  });
