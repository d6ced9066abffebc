/**
 * Explains what is using a queue's space and how to free it. The "store-full" error, `doctor`,
 * `client queue` and the web UI all use this wording.
 */
import type { QueueUsage } from "./queue-operations.ts";

export type Backlog = { readonly group: string; readonly jobs: number };

const quoteForShell = (text: string): string =>
  /^[\w./:@=+][\w./:@=+-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/**
 * Describes what takes up most of a queue's space and suggests a remedy. `largest` is the group
 * with the most waiting and delayed jobs. Names must be regular strings, not binary strings.
 */
export function explainUsage(
  usage: QueueUsage & { readonly queue: string },
  largest: Backlog | undefined,
): { readonly content: string; readonly remedy: string } {
  const { open, failed, completed, other } = usage;
  const queue = quoteForShell(usage.queue);
  const most = Math.max(open, failed, completed, other);
  if (most === failed)
    return {
      content: "mostly failed jobs",
      remedy: `\`rusty-boat client queue discard ${queue} --all\` deletes them, and \`keepFailedMs\` makes them expire`,
    };
  if (most === completed)
    return {
      content: "mostly completed jobs",
      remedy: `\`rusty-boat client queue discard ${queue} --state completed\` deletes them, and a lower \`keepIdMs\` keeps fewer`,
    };
  if (most === other)
    return {
      content: "mostly schedules and settings",
      remedy: `\`rusty-boat client queue remove ${queue}\` deletes all of it`,
    };
  if (largest === undefined || largest.jobs === 0)
    return {
      content: "mostly waiting and delayed jobs",
      remedy: `more workers would clear them, and \`rusty-boat client queue cancel ${queue} --state waiting\` deletes them`,
    };
  return {
    content: `mostly waiting and delayed jobs, ${largest.jobs} of them in group ${JSON.stringify(largest.group)}`,
    remedy: `\`rusty-boat client queue cancel ${queue} --group ${quoteForShell(largest.group)}\` deletes those, and the limit \`waitingPerGroup\` caps each group`,
  };
}
