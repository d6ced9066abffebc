/**
 * Assertions for detecting bugs. The assertions stay enabled in production, so that a server with
 * inconsistent state stops before it can send incorrect messages to other servers.
 */

export class AssertionError extends Error {
  override readonly name = "AssertionError";
}

/**
 * Throws an AssertionError if the condition is false. `message` states what is expected to be true.
 */
export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

/**
 * Exhaustiveness check for the default case of a switch over a union. The call fails to compile if
 * a member of the union is not handled.
 */
export function unreachable(value: never): never {
  throw new AssertionError(`unreachable: ${JSON.stringify(value)}`);
}

/** Asserts that the value is neither null nor undefined, and returns it. */
export function must<T>(value: T | null | undefined, message: string): T {
  if (value === null || value === undefined) throw new AssertionError(message);
  return value;
}
