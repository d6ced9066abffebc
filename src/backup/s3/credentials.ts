/**
 * The credentials that sign S3 requests. The credentials are either static keys from environment
 * variables or temporary keys from a command that works like AWS's `credential_process`.
 */
import { exec } from "node:child_process";
import { RefusedError } from "../storage.ts";
import { credentialOf, credentialSource, type Variables } from "./settings.ts";

export type Keys = {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
};

type Issued = { readonly keys: Keys; readonly expiresAtMs: number };

const credentialLimits = {
  /**
   * Temporary credentials are renewed this long before they expire, but never before half of their
   * lifetime has passed.
   */
  renewBeforeMs: 5 * 60_000,
  /** Delay before retrying a failed renewal, as long as the current keys are still valid. */
  retryMs: 10_000,
  commandMs: 60_000,
} as const;

export class Credentials {
  readonly #variables: Variables;
  readonly #command: string | undefined;
  #issued: Issued | null = null;
  #renewAtMs = 0;
  /** The renewal in progress, so that concurrent requests share a single run of the command. */
  #renewal: Promise<Keys> | null = null;

  constructor(variables: Variables) {
    this.#variables = variables;
    this.#command = credentialOf(variables, "CREDENTIAL_PROCESS");
  }

  async get(signal?: AbortSignal): Promise<Keys> {
    if (this.#command === undefined) return fixedKeys(this.#variables);
    if (this.#issued !== null && Date.now() < this.#renewAtMs) return this.#issued.keys;
    this.#renewal ??= this.#renew(this.#command, signal).finally(() => {
      this.#renewal = null;
    });
    return this.#renewal;
  }

  /**
   * Discards keys that the server has rejected. Returns true if the next `get` can obtain new keys.
   */
  discard(keys: Keys): boolean {
    if (this.#issued?.keys === keys) this.#issued = null;
    return this.#command !== undefined;
  }

  async #renew(command: string, signal: AbortSignal | undefined): Promise<Keys> {
    try {
      this.#issued = parseOutput(await run(command, this.#variables, signal));
      const { expiresAtMs } = this.#issued;
      const halfMs = (expiresAtMs - Date.now()) / 2;
      this.#renewAtMs = expiresAtMs - Math.min(credentialLimits.renewBeforeMs, halfMs);
    } catch (error) {
      if (this.#issued === null || Date.now() >= this.#issued.expiresAtMs) throw error;
      this.#renewAtMs = Math.min(Date.now() + credentialLimits.retryMs, this.#issued.expiresAtMs);
    }
    return this.#issued.keys;
  }
}

function fixedKeys(variables: Variables): Keys {
  const source = credentialSource(variables);
  const accessKeyId = credentialOf(variables, "ACCESS_KEY_ID");
  const secretAccessKey = credentialOf(variables, "SECRET_ACCESS_KEY");
  const sessionToken = credentialOf(variables, "SESSION_TOKEN");
  if (accessKeyId === undefined || secretAccessKey === undefined) {
    throw new RefusedError(
      `no credentials found: set both ${source}ACCESS_KEY_ID and ${source}SECRET_ACCESS_KEY, or ${source}CREDENTIAL_PROCESS`,
    );
  }
  return { accessKeyId, secretAccessKey, ...(sessionToken === undefined ? {} : { sessionToken }) };
}

/**
 * Runs the credential command and returns its stdout. The command line and the stdout can both
 * contain secrets, so error messages never include either.
 */
function run(command: string, env: Variables, signal: AbortSignal | undefined): Promise<string> {
  const timeout = credentialLimits.commandMs;
  const options = { env, signal, timeout, killSignal: "SIGKILL", windowsHide: true } as const;
  return new Promise((resolve, reject) => {
    exec(command, options, (error, stdout, stderr) => {
      if (error === null) return resolve(stdout);
      const end = error.killed
        ? `did not finish within ${timeout / 1000} s`
        : `has failed (${error.signal ?? `exit ${error.code}`})`;
      const lastLine = stderr.trim().split("\n").at(-1)!.slice(0, 300);
      const message = `the command in S3_CREDENTIAL_PROCESS ${end}${lastLine && `: ${lastLine}`}`;
      // Exit codes 126 and 127 mean that the shell could not run the command, so retrying will not
      // help.
      const isWrong = error.code === 126 || error.code === 127;
      reject(isWrong ? new RefusedError(message) : new Error(message));
    }).stdin?.end();
  });
}

function parseOutput(text: string): Issued {
  const wrong = (problem: string): Error =>
    new RefusedError(`the output of the command in S3_CREDENTIAL_PROCESS ${problem}`);
  let fields: Record<string, unknown>;
  try {
    fields = Object(JSON.parse(text));
  } catch {
    throw wrong("is not JSON");
  }
  const { Version, AccessKeyId, SecretAccessKey, SessionToken, Expiration = null } = fields;
  if (Version !== 1) throw wrong('lacks "Version": 1');
  if (!isText(AccessKeyId) || !isText(SecretAccessKey))
    throw wrong("lacks AccessKeyId or SecretAccessKey");
  const expiresAtMs = Expiration === null ? Number.POSITIVE_INFINITY : Date.parse(`${Expiration}`);
  if (Number.isNaN(expiresAtMs)) throw wrong("has an Expiration that is not a time");
  const token = isText(SessionToken) ? { sessionToken: SessionToken } : {};
  return {
    keys: { accessKeyId: AccessKeyId, secretAccessKey: SecretAccessKey, ...token },
    expiresAtMs,
  };
}

const isText = (value: unknown): value is string => typeof value === "string" && value !== "";
