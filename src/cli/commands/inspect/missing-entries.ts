/** Says which of the requested entries a listing cannot show, because a snapshot has replaced them. */

import { escapeControl } from "../../output/format-values.ts";
import type { Messages } from "../../output/output.ts";
import type { LogStream } from "./log-reader.ts";
import { hasFilter, type ListOptions } from "./selection.ts";

/** A listing without a filter shows the headers and snapshots themselves, so it needs no note. */
export async function reportMissingEntries(
  { scan: { log, indexBefore }, skipped }: LogStream,
  options: ListOptions,
  messages: Messages,
): Promise<void> {
  if (!hasFilter(options)) return;
  const { from, to, term, key } = options;
  const note = (text: string) => messages.printLine(`${escapeControl(log.path)}: ${text}`);
  if ((from ?? 1) <= indexBefore) {
    // `--kind` alone does not open the older files.
    const isWholeLog = [from, to, term, key].some((condition) => condition !== null);
    await note(
      isWholeLog
        ? `the log begins at entry ${indexBefore + 1}; older entries are not available`
        : `the listing begins at entry ${indexBefore + 1}; to search older log files too, add --from 1`,
    );
  }
  for (const range of skipped)
    if (range.to >= (from ?? 1) && range.from <= (to ?? Number.POSITIVE_INFINITY))
      await note(
        `entries ${range.from} to ${range.to} are not available, because a snapshot from the leader has replaced them`,
      );
}
