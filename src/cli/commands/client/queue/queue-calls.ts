/**
 * Helpers shared by the `client queue` commands. The helpers call the queue library, and check
 * that a queue exists.
 */

import { exitCodes, OperatorError } from "../../../../base/error.ts";
import { findJsonError } from "../../../../base/json-text.ts";
import type { KeyCalls } from "../../../../library/key-calls.ts";
import { QueueAdmin } from "../../../../library/queue/queue-admin.ts";
import { argument, isValidUtf8, option, text, type ValueType } from "../../../args/flag-values.ts";
import type { CommandContext } from "../../../command.ts";
import { clusterFlags } from "../../../output/format-error.ts";
import { escapeControl } from "../../../output/format-values.ts";
import { type ClientFlags, withConnection } from "../context.ts";
import { libraryCallsOf, toCommandError } from "../library-calls.ts";
import { replyError } from "../request-errors.ts";
import { VisibleReads } from "../visible-reads.ts";

type Call = { readonly context: CommandContext; readonly args: ClientFlags };

/**
 * Connects to the cluster and runs `work` with the library's key-value API. Library errors are
 * converted to command-line errors.
 */
export function withKeyCalls(
  call: Call,
  work: (boat: KeyCalls, reads: VisibleReads) => Promise<void>,
): Promise<void> {
  return withConnection(call, async (scope) => {
    const reads = new VisibleReads(scope);
    const calls = libraryCallsOf(async (request) => {
      const result = await reads.execute(request);
      if (request.operation.kind !== "txn" || result.reply.kind === "transacted") return result;
      throw replyError({ ...request, ...scope }, result.requestId, result.reply);
    });
    try {
      await work(calls, reads);
    } catch (error) {
      throw toCommandError(error);
    }
  });
}

/** Returns a rejection handler that adds advice on freeing space to a "store-full" error. */
export const explainFullStore =
  ({ args }: Call, admin: QueueAdmin) =>
  async (error: unknown): Promise<never> => {
    await admin.explainFullStore(error, () => clusterFlags("client queue", args));
    throw error;
  };

export const printDone = (
  { output }: CommandContext,
  done: string,
  fields: object,
): Promise<void> =>
  output.print({
    text: () => `${output.colors.green("ok")}  ${done}`,
    json: () => ({ ok: true, ...fields }),
  });

const listSuggestion = { command: "client queue ls" };

export const name = argument("Name of the queue");

export const groupOption = (description: string) => option(description, text("name"));

const expectedData = "JSON, with double quotes around strings and around numbers above 2^53";

/** Returns the type of an argument that holds a job's data. `check` throws for invalid text. */
export const dataTypeOf = (check: (text: string) => unknown): ValueType<string> => ({
  valueHint: "json",
  parse(given) {
    try {
      check(given);
      return isValidUtf8(given) ? given : null;
    } catch {
      return null;
    }
  },
  explain(given) {
    const offset = findJsonError(given);
    if (offset === null) return null;
    const [found] = given.slice(offset);
    const lines = given.slice(0, offset).split("\n");
    const position = `line ${lines.length}, column ${lines.at(-1)!.length + 1}`;
    return `unexpected ${found === undefined ? "end" : JSON.stringify(found)} at ${position}; expected ${expectedData}`;
  },
  expected: expectedData,
  example: `'{"to":"ann"}'`,
});

/** Any JSON. The numbers of a copy or a correction are checked once the job has been read. */
export const dataType: ValueType<string> = dataTypeOf(JSON.parse);

const namedQueuesMax = 5;

/** Returns the error details for a queue that does not exist, or null if it does exist. */
async function explainMissing(boat: KeyCalls, queue: string) {
  if (await new QueueAdmin(boat, queue).exists()) return null;
  const page = await QueueAdmin.pageOfNames(boat, { prefix: "", from: "", limit: namedQueuesMax });
  const others = page.names.map((one) => JSON.stringify(one)).join(", ");
  const reason =
    others === ""
      ? "a queue is created when its first job is added"
      : `the store has ${others}${page.next === null ? "" : " and others"}`;
  const suggestions = [listSuggestion];
  return { message: `queue ${JSON.stringify(queue)} does not exist`, reason, suggestions };
}

/**
 * Prints a warning if the queue does not exist. Used by commands that succeed even without the
 * queue. Returns the fields to add to the command's JSON output.
 */
export async function warnIfMissing(
  { messages }: CommandContext,
  boat: KeyCalls,
  queue: string,
): Promise<{ readonly exists?: false }> {
  const missing = await explainMissing(boat, queue);
  if (missing === null) return {};
  await messages.printLine(escapeControl(`warning: ${missing.message}; ${missing.reason}`));
  return { exists: false };
}

/**
 * Connects to the cluster and runs `work` on the named queue. Throws if the queue does not exist.
 */
export function withQueue(
  call: Call & { readonly args: { readonly name: string } },
  work: (admin: QueueAdmin) => Promise<void>,
): Promise<void> {
  return withKeyCalls(call, async (root) => {
    const admin = new QueueAdmin(root, call.args.name);
    const missing = await explainMissing(root, call.args.name);
    if (missing === null) return await work(admin);
    throw new OperatorError({
      code: "no-such-queue",
      ...missing,
      exitCode: exitCodes.negative,
      effect: "nothing was written",
    });
  });
}
