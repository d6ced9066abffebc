/**
 * Reads and writes secret files.
 *
 * Each line is either a named key (secret-text.ts), or a role (`peer:`, `operator:`, `client:` or
 * `reader:`) and 64 hex digits. The `peer:` value is the cluster secret. The other keys are derived
 * from it one-way (protocol/encryption.ts), so a client cannot compute the secret from its key.
 *
 * During a secret rotation the file has two lines, with the new secret first. Running processes
 * pick up changes to the file, unless it is a pipe.
 */
import { randomBytes } from "node:crypto";
import { accessSync, constants, existsSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { shellQuote } from "../base/command-line.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { hideKeys } from "../base/safe-message.ts";
import { decodeTextFile, EncodingError } from "../base/text-file.ts";
import {
  deriveRoleKey,
  keysOf,
  type Role,
  type RoleKeys,
  roles,
  type Secret,
} from "../protocol/encryption.ts";
import { inheritOwner } from "./file-owner.ts";
import {
  exportedName,
  isFinalInput,
  isForeignPipe,
  readInputFile,
  statInputFile,
} from "./input-file.ts";
import { replaceFile } from "./locks/replace-file.ts";
import { formatSecret, parseSecret, parseSecrets } from "./secret-text.ts";

const fileBytesMax = 4096;
const secretBytes = 32;

/** Derives the key for a role from the cluster secret, for clients that need only that role. */
export const deriveSecret = (secret: Uint8Array, role: Exclude<Role, "peer">): Secret => ({
  kind: role,
  bytes: deriveRoleKey(secret, role),
});

export const secretPath = (dataFolder: string): string => join(dataFolder, "secret");

/**
 * Returns the path of the secret file that `cluster up` creates in the data folder, or null if it
 * does not exist.
 */
export const findSecretFile = (dataFolder: string): string | null =>
  existsSync(secretPath(dataFolder)) ? secretPath(dataFolder) : null;

export const createSecret = (): Secret => ({ kind: "peer", bytes: randomBytes(secretBytes) });

/** Creates the file with a new secret, unless it already exists. */
export function ensureSecretFile(path: string): void {
  if (!existsSync(path)) writeSecrets(path, [createSecret()]);
}

/** Writes the secret file atomically, so that no process can read a partial file. */
export function writeSecrets(path: string, secrets: readonly Secret[]): void {
  const temporary = `${path}.new`;
  const text = secrets.map((secret) => `${formatSecret(secret)}\n`).join("");
  try {
    rmSync(temporary, { force: true });
    writeFileSync(temporary, text, { mode: 0o600, flag: "wx", flush: true });
    inheritOwner(temporary, { replaced: path });
    replaceFile({ from: temporary, to: path });
  } catch (error) {
    throw new OperatorError({
      code: "secret-unwritable",
      message: `cannot write the secret file ${path}`,
      reason: errorMessage(error),
      suggestions: ["check the folder's permissions, or use another one: --data FOLDER"],
      exitCode: exitCodes.environment,
    });
  }
}

/**
 * Reads a node's cluster secrets. A file that contains a client key is rejected, because a node
 * needs the cluster secret to derive the keys of all roles.
 */
export const readPeerSecrets = (path: string): readonly Secret[] => readSecretsOf("peer", path);

function readSecretsOf(expected: Secret["kind"], path: string): readonly Secret[] {
  const secrets = readSecrets(path);
  const other = secrets.find(({ kind }) => kind !== expected);
  if (other === undefined) return secrets;
  if (expected !== "peer") throw otherKindError(path, expected, other.kind);
  throw new OperatorError({
    code: "wrong-secret",
    message: `${path} does not contain the cluster secret`,
    reason: `it contains ${describeKind(other.kind)}, which is derived from the secret and cannot replace it`,
    suggestions: ["pass the file whose line begins with peer: to --secret-file"],
    exitCode: exitCodes.usage,
  });
}

const describeKind = (kind: Secret["kind"]): string =>
  kind === "named" ? "a named key" : `the key of a ${kind}`;

const otherKindError = (
  path: string,
  expected: Secret["kind"],
  found: Secret["kind"],
): OperatorError =>
  new OperatorError({
    code: "wrong-secret",
    message: `${path} now holds ${describeKind(found)}`,
    reason: `this process was started with ${describeKind(expected)}`,
    suggestions: ["restart the application to use the new key"],
    exitCode: exitCodes.usage,
  });

/**
 * A suggestion with a shell command that creates a secret file. The redirection is inside the
 * subshell so that the umask applies to the file, and `set -C` prevents overwriting an existing
 * secret.
 */
export const createSecretAdvice =
  process.platform === "win32"
    ? `create a secret: node -e "fs.writeFileSync('secret', 'peer:' + require('crypto').randomBytes(32).toString('hex'), { flag: 'wx' })"`
    : "create a secret: (umask 077; set -C; echo \"peer:$(od -An -tx1 -N32 /dev/urandom | tr -d ' \\n')\" > secret)";

const contentRule = `the file must contain one line: ${roles.join(":, ")}: and 64 hex digits, or a named key`;

export function readSecrets(path: string): readonly Secret[] {
  const text = readSmallFile(path);
  const secrets = parseSecrets(text);
  if (secrets !== null) return secrets;
  if (isFinalInput(path) && text.trim() === "")
    throw badSecretError(path, "the pipe is empty", "check the command that writes to the pipe");
  if (text.trim() === "") throw badSecretError(path, "the file is empty", ...emptyFileAdvice);
  const invalid = text
    .split(/\r\n?|\n/)
    .findIndex((line) => line.trim() !== "" && parseSecret(line) === null);
  const reason = invalid < 0 ? contentRule : `line ${invalid + 1} is invalid; ${contentRule}`;
  throw badSecretError(path, reason, createSecretAdvice);
}

/**
 * Checks that the file contains a cluster secret, and returns a name for the file that can be
 * passed to other processes.
 */
export function exportSecretFile(path: string): string {
  readPeerSecrets(path);
  return exportedName(path);
}

const badSecretError = (path: string, reason: string, ...suggestions: string[]): OperatorError =>
  new OperatorError({
    code: "bad-secret",
    message: `${path} is not a secret file`,
    reason,
    suggestions,
    exitCode: exitCodes.usage,
  });

const emptyFileAdvice = [
  "check the command that wrote the file, or copy the file again",
  `for a new cluster, delete the file and ${createSecretAdvice}`,
];

/**
 * Returns the keys from a secret file and reloads them whenever the file changes. If the changed
 * file is invalid, the old keys stay in use and `onProblem` is called once.
 */
export function followSecretFile(
  path: string,
  onProblem: (error: OperatorError) => void = () => undefined,
): RoleKeys {
  let version = versionOf(path);
  const secrets = readSecrets(path);
  const kind = secrets[0]?.kind ?? "peer";
  let keys = keysOf(...secrets);
  if (isFinalInput(path)) return keys;
  const refresh = (): void => {
    const current = versionOf(path);
    if (current === version) return;
    version = current;
    try {
      keys = keysOf(...readSecretsOf(kind, path));
    } catch (error) {
      if (!(error instanceof OperatorError)) throw error;
      onProblem(error);
    }
  };
  return {
    of: (role) => {
      refresh();
      return keys.of(role);
    },
  };
}

/**
 * Returns a string that changes whenever the file's contents or permissions do. Errors are ignored
 * here because `readSecrets` reports them.
 */
function versionOf(path: string): string {
  try {
    const { ino, ctimeMs } = statSync(path);
    return `${ino} ${ctimeMs}`;
  } catch {
    return "unreadable";
  }
}

function readSmallFile(path: string): string {
  if (isForeignPipe(path)) throw foreignPipeError();
  try {
    const { size = 0, mode = 0 } = statInputFile(path) ?? {};
    if (process.platform !== "win32" && (mode & 0o007) !== 0) {
      const isEmptyFile = size === 0 && (mode & constants.S_IFMT) === constants.S_IFREG;
      throw exposedError(path, isEmptyFile);
    }
    if (size > fileBytesMax) throw badSecretError(path, contentRule, createSecretAdvice);
    return decodeTextFile(readInputFile(path));
  } catch (error) {
    if (error instanceof OperatorError) throw error;
    if (error instanceof EncodingError) throw badSecretError(path, error.message, error.suggestion);
    if (hideKeys(path) !== path || /(^|[/\\:])[0-9a-f]{64}\s*$/i.test(path)) throw keyAsPathError();
    throw new OperatorError({
      code: "secret-unreadable",
      message: `the secret file ${path} cannot be read`,
      reason: errorMessage(error),
      suggestions: ["check the path passed to --secret-file and the file's read permission"],
      exitCode: exitCodes.environment,
    });
  }
}

const foreignPipeError = (): OperatorError =>
  new OperatorError({
    code: "secret-unreadable",
    message: "the cluster secret is not in a file",
    reason: "it was passed through a pipe when the cluster was started",
    suggestions: ["pass it, or a key that is derived from it: --secret-file FILE"],
    exitCode: exitCodes.environment,
  });

const keyAsPathError = (): OperatorError =>
  new OperatorError({
    code: "secret-unreadable",
    message: "the secret file cannot be read",
    reason: "a key was passed instead of a file name",
    suggestions: [
      "write the key into a file that only you can read, and pass the path of that file",
      "in an application: connect({ secret }) takes the key itself",
    ],
    exitCode: exitCodes.environment,
  });

/**
 * Returns true if this process could `chmod` the file. It cannot if the file is on a read-only
 * mount or belongs to another user.
 */
function canChangeMode(path: string): boolean {
  try {
    accessSync(path, constants.W_OK);
  } catch (error) {
    if (errorCode(error) === "EROFS") return false;
  }
  return [0, statSync(path).uid].includes(process.getuid?.() ?? 0);
}

const exposedError = (path: string, isEmpty: boolean): OperatorError =>
  new OperatorError({
    code: "secret-exposed",
    message: `every user of this machine can read or write the secret file ${path}`,
    reason: isEmpty
      ? "the file is empty, and any of them could use a secret that is written to it"
      : "any of them could use the cluster with this secret's permissions",
    suggestions: [
      ...(isEmpty ? emptyFileAdvice : []),
      ...(canChangeMode(path)
        ? [`chmod 600 ${shellQuote(path)}`]
        : [
            "run chmod 600 on it, as its owner or at the source of the mount, and chown it to this process's user",
          ]),
      "for a Kubernetes secret volume, set defaultMode: 0440, and set fsGroup in the pod's securityContext",
    ],
    exitCode: exitCodes.usage,
  });
