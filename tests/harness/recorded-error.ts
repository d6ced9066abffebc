/** The error of a job that fails in a fixture. Its stack is stored, so the stack is fixed. */
export function recordedError(): Error {
  const error = new Error("no such mailbox");
  error.stack = `${error}\n    at send (mail.ts:1:1)`;
  return error;
}
