/** The errors that a handler throws, and their form in the job's record. */
import { describeValue } from "../../arguments.ts";
import { previewJson } from "../../json-value.ts";

/** Marks a PermanentError. Unlike `instanceof`, this works across copies of the library. */
const permanent = Symbol.for("rusty-boat.PermanentError");

/** A handler throws it if another attempt is useless. The job is failed at once. */
export class PermanentError extends Error {
  override readonly name: string = "PermanentError";
  /** @internal */
  get [permanent](): true {
    return true;
  }
}

/** @internal */
export const isPermanent = (thrown: unknown): boolean => read(thrown, permanent) === true;

/** The error of one attempt. */
export type JobError = {
  readonly attempt: number;
  /** Milliseconds since 1970, by the clock of the worker. */
  readonly at?: number;
  readonly name: string;
  /** At most 1,000 characters. The name, if the error has no message. */
  readonly message: string;
  readonly code?: string;
  /** At most 4,000 characters. */
  readonly stack?: string;
  /** The stacks of `cause`, of its cause, and so on, and those of an AggregateError's `errors`. At most 4,000 characters. */
  readonly cause?: string;
};

const messageLengthMax = 1000;
const stackLengthMax = 4000;
const causesMax = 8;
const searchedErrorsMax = 1000;
const errorsLengthMax = 100_000;

/** A handler can throw any value, also one whose getters throw. */
function read(thrown: unknown, field: string | symbol): unknown {
  try {
    return Object(thrown)[field];
  } catch {
    return undefined;
  }
}

function textOf(thrown: unknown, field: string): string | undefined {
  const value = read(thrown, field);
  return typeof value === "string" && value !== "" ? value : undefined;
}

/** The runtime copies the message into the stack. The kept part of a huge one has no frames. */
function stackOf(thrown: unknown): string | undefined {
  if ((textOf(thrown, "message")?.length ?? 0) > errorsLengthMax) return undefined;
  return textOf(thrown, "stack")?.slice(0, 2 * stackLengthMax);
}

function messageOf(thrown: unknown): string {
  try {
    // `String` would convert every item of a large array.
    const isList = Array.isArray(thrown) || ArrayBuffer.isView(thrown);
    const text = textOf(thrown, "message") ?? (isList ? previewJson(thrown) : String(thrown));
    const message = text === "[object Object]" ? previewJson(thrown) : text;
    return message.slice(0, stackLengthMax) || describeValue(thrown);
  } catch {
    return describeValue(thrown);
  }
}

function causesOf(thrown: unknown): string[] {
  const found = [thrown];
  for (let at = 0; at < found.length; at++) {
    const errors = read(found[at], "errors");
    const firstErrors = Array.isArray(errors) ? errors.slice(0, searchedErrorsMax) : [];
    for (const cause of [read(found[at], "cause"), ...firstErrors])
      if (cause !== undefined && !found.includes(cause) && found.length <= causesMax)
        found.push(cause);
  }
  return found.slice(1).map((cause) => {
    const message = messageOf(cause);
    const stack = stackOf(cause) ?? "";
    const text = stack.includes(message) ? stack : `${message}\n${stack}`.trim();
    return text.slice(0, Math.max(messageLengthMax, stackLengthMax / (found.length - 1)));
  });
}

/** @internal */
export function describeThrown(thrown: unknown, attempt: number, at: number): JobError {
  const ownCode = textOf(thrown, "code")?.slice(0, 100);
  const stack = stackOf(thrown)?.slice(0, stackLengthMax);
  const cause = causesOf(thrown).join("\ncaused by: ").slice(0, stackLengthMax);
  return {
    attempt,
    at,
    name: textOf(thrown, "name")?.slice(0, 100) ?? "Error",
    message: messageOf(thrown).slice(0, messageLengthMax),
    ...(ownCode === undefined ? {} : { code: ownCode }),
    ...(stack === undefined ? {} : { stack }),
    ...(cause === "" ? {} : { cause }),
  };
}

/** @internal If the errors become too long, the first one and the latest remain. */
export function withError(errors: readonly JobError[] | undefined, error: JobError): JobError[] {
  const all = [...(errors ?? []), error];
  while (all.length > 2 && JSON.stringify(all).length > errorsLengthMax) all.splice(1, 1);
  return all;
}

/** @internal The stack and the causes, as a runtime prints them. */
export const formatStack = ({ stack = "", cause }: JobError): string =>
  cause === undefined ? stack : `${stack}\ncaused by: ${cause}`;
