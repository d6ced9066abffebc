/**
 * Points an error's stack trace to the line that made the call. The original trace only shows the
 * code that received the response. Bun finds that line only through an unbroken chain of `await`.
 */

const thrownInCall = new WeakSet<Error>();

/** @internal Marks an error that was thrown during the call, so its trace already shows the caller. */
export function keepStack(error: unknown): unknown {
  if (error instanceof Error) thrownInCall.add(error);
  return error;
}

/** @internal Call it in the `catch` block of an async function that the application awaits. */
export function withStackOfCall(error: unknown): unknown {
  if (error instanceof Error && !thrownInCall.has(error))
    Error.captureStackTrace(error, withStackOfCall);
  return error;
}

/**
 * @internal Applies `withStackOfCall` to the error of a request. A suspended async function holds
 * almost 500 bytes, so the calls that come in bursts use their own `catch` block instead.
 */
export async function withStack<Result>(request: Promise<Result>): Promise<Result> {
  try {
    return await request;
  } catch (error) {
    throw withStackOfCall(error);
  }
}
