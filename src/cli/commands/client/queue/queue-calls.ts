/** What the commands of `client queue` share: the calls of the library with the errors of the command line, and the check that a queue exists. */
import { exitCodes, OperatorError } from "../../../../base/error.ts";
import type { Requests } from "../../../../library/calls.ts";
import { BoatError } from "../../../../library/errors.ts";
import { type KeyCalls, keyCallsOf } from "../../../../library/key-calls.ts";
import { OutpacedError } from "../../../../library/queue-requests.ts";
import {
  keysOfQueue,
  type QueueCalls,
  type QueueKeys,
} from "../../../../library/recipes/queue/jobs.ts";
import { pageOfQueues, queueExists } from "../../../../library/recipes/queue-names.ts";
import type { Operation } from "../../../../store/operations/command.ts";
import { argument, option, text } from "../../../args/flag-values.ts";
import { usageError } from "../../../args/usage-errors.ts";
import type { CommandContext } from "../../../command.ts";
import { escapeControl } from "../../../output/format-values.ts";
import { type ClientFlags, withConnection } from "../context.ts";
import { replyError } from "../request-errors.ts";
import { VisibleReads } from "../visible-reads.ts";

type Call = { readonly context: CommandContext; readonly args: ClientFlags };

/** Requests fail with the errors of the command line. */
export function withKeyCalls(
  call: Call,
  work: (boat: KeyCalls, reads: VisibleReads) => Promise<void>,
): Promise<void> {
  return withConnection(call, async (scope) => {
    const reads = new VisibleReads(scope);
    const send: Requests["send"] & Requests["read"] = async (operation: Operation) => {
      const result = await reads.execute({ operation });
      if (operation.kind !== "txn" || result.reply.kind === "transacted") return result;
      throw replyError({ operation, ...scope }, result.requestId, result.reply);
    };
    try {
      await work(keyCallsOf({ read: send, send }), reads);
    } catch (error) {
      if (!(error instanceof BoatError)) throw error;
      const { code, message: reason } = error;
      if (error instanceof OutpacedError)
        throw new OperatorError({
          code,
          message: "the queue is not removed",
          reason,
          suggestions: ["stop the producers, and repeat the command"],
          exitCode: exitCodes.negative,
          effect: "a part of its jobs is deleted",
        });
      if (code === "conflict") throw movingJobError(reason, "then repeat the command");
      if (code !== "revision-unavailable")
        throw usageError({
          code: "bad-value",
          message: "invalid queue or job",
          reason,
          suggestions: [listSuggestion],
        });
      const message = "the jobs change too fast to be read at one revision";
      throw new OperatorError({
        code,
        message,
        reason,
        suggestions: ["repeat the command"],
        exitCode: exitCodes.negative,
        effect: "nothing to show",
      });
    }
  });
}

export const printDone = (
  { output }: CommandContext,
  done: string,
  fields: object,
): Promise<void> =>
  output.print({
    text: () => `${output.colors.green("ok")}  ${done}`,
    json: () => ({ ok: true, ...fields }),
  });

/** For a job that changes faster than the requests of the command. */
export const movingJobError = (reason: string, suggestion: string): OperatorError =>
  new OperatorError({
    code: "conflict",
    message: "the job has changed during the command",
    reason,
    suggestions: [suggestion],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

const listSuggestion = { command: "client queue ls", args: [], flags: [] };

export const name = argument("Name of the queue");

/** A variable of the environment must not change what a command selects or deletes. */
export const onlyAsFlag = { hasVariable: false } as const;

export const groupOption = (description: string) => option(description, text("name"), onlyAsFlag);

const namedQueuesMax = 5;

/** Returns null if the queue exists. */
async function explainMissing(boat: KeyCalls, queue: string) {
  if (await queueExists(boat, queue, {})) return null;
  const page = await pageOfQueues(boat, { prefix: "", from: "", limit: namedQueuesMax }, {});
  const others = page.names.map((one) => JSON.stringify(one)).join(", ");
  const reason =
    others === ""
      ? "a queue exists from its first job on"
      : `the store has ${others}${page.next === null ? "" : " and others"}`;
  const suggestions = [listSuggestion];
  return { message: `queue ${JSON.stringify(queue)} does not exist`, reason, suggestions };
}

/** For the commands that succeed without a queue. Returns the field that their JSON then has. */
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

/** Fails if the queue does not exist. */
export function withQueue(
  call: Call & { readonly args: { readonly name: string } },
  work: (calls: QueueCalls, keys: QueueKeys) => Promise<void>,
): Promise<void> {
  return withKeyCalls(call, async (root) => {
    const keys = keysOfQueue(call.args.name);
    const missing = await explainMissing(root, call.args.name);
    if (missing === null) return await work({ root, unixMs: Date.now }, keys);
    throw new OperatorError({
      code: "no-such-queue",
      ...missing,
      exitCode: exitCodes.negative,
      effect: "nothing was written",
    });
  });
}
