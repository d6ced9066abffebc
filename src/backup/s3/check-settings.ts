/** Finds the S3 settings that can never work, without sending a request. */
import { exec } from "node:child_process";
import { RefusedError } from "../storage.ts";
import { findBucket } from "./bucket.ts";
import { Credentials } from "./credentials.ts";
import { credentialOf, type Variables } from "./settings.ts";

/**
 * Throws a `RefusedError` if no request to the bucket could succeed. A credential command is not run,
 * because the role or the file that it reads can become available later.
 */
export async function checkS3Settings(location: string, variables: Variables): Promise<void> {
  const { region } = findBucket(location, variables);
  checkHeaderText("the region", region);
  const command = credentialOf(variables, "CREDENTIAL_PROCESS");
  if (command !== undefined) return await checkProgramExists(command, variables);
  const { accessKeyId, sessionToken = "" } = await new Credentials(variables).get();
  checkHeaderText("the access key ID", accessKeyId);
  // `fetch` trims a header's value, and the token is a whole value.
  checkHeaderText("the session token", sessionToken.trim());
}

/** A value that was read from a file often ends with a line break. */
function checkHeaderText(name: string, text: string): void {
  if (/[\r\n]|[^\0-\xff]/.test(text))
    throw new RefusedError(`${name} has a line break or another character that HTTP cannot send`);
}

/** Checks only a simple command of a POSIX shell, because a compound one can have a fallback. */
async function checkProgramExists(command: string, env: Variables): Promise<void> {
  const program = /^\s*([\w./][\w./-]*)(?:[ \t][^|&;\n]*)?$/.exec(command)?.[1];
  if (program === undefined || process.platform === "win32") return;
  const isFound = await new Promise<boolean>((resolve) => {
    exec(`command -v ${program}`, { env }, (error) => resolve(typeof error?.code !== "number"));
  });
  // The command can contain a secret, so the message does not repeat it.
  if (!isFound) throw new RefusedError("the program in S3_CREDENTIAL_PROCESS does not exist");
}
