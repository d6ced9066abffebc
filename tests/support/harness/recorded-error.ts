/**
 * Returns the error that failing jobs throw in the fixtures. Its stack trace is hard-coded, because
 * the trace is stored with the job.
 */
export function recordedError(): Error {
  const error = new Error("no such mailbox");
  error.stack = `${error}\n    at send (mail.ts:1:1)`;
  return error;
}
