/**
 * Finds the key of a backup in a key file, an option or the environment, and creates key files.
 *
 * New backup files are encrypted for the first key (key-text.ts). The other keys only decrypt,
 * which allows a user to change keys and still read older files.
 */
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import { resolve, sep } from "node:path";
import { loadAge } from "#age";
import { toBinaryString } from "../../base/bytes.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../base/error.ts";
import { hideKeys } from "../../base/safe-message.ts";
import { decodeTextFile } from "../../base/text-file.ts";
import { inheritOwner } from "../../platform/file-owner.ts";
import { readInputFile, statInputFile } from "../../platform/input-file.ts";
import { encryptedFileProblem, explainOtherKey, type KeyText, parseKeyText } from "./key-text.ts";
import type { Age } from "./load-age.ts";
import { mixedKeyTypesWarning, mixesKeyTypes, shortenPublicKey } from "./recipients.ts";

export type BackupKey = {
  readonly age: Age;
  /** The key file, option or variable that the key came from, for messages. */
  readonly source: string;
  /** The private keys, which age calls identities. */
  readonly identities: readonly string[];
  /** The public keys of `identities`. */
  readonly ownRecipients: readonly string[];
  /** The public keys that new files are encrypted for. */
  readonly recipients: readonly string[];
  /** Identifies the set of recipients without revealing them. */
  readonly fingerprint: string;
  /** Problems with the key that do not prevent its use. */
  readonly warnings: readonly string[];
};

const fileBytesMax = 1 << 20;
const keyVariable = "RUSTY_BOAT_BACKUP_KEY";
const useKeyFile = "use a file that `rusty-boat cluster backup-key` or `age-keygen` has written";

export type KeySources = {
  readonly file: string | undefined;
  /** The `backupKey` option of `open`. */
  readonly text?: string | undefined;
  readonly variables: Readonly<Record<string, string | undefined>>;
  /** Additional public keys to encrypt for. */
  readonly recipients?: readonly string[] | undefined;
  /** The target that will be written, and the data folder of an embedded node. */
  readonly places: { readonly target?: string; readonly data?: string };
};

/**
 * Returns the key from the first source that is given: the file, the text or the variable. If that
 * source holds no valid key, this is an error, because the user expects encryption.
 */
export async function findBackupKey({
  file,
  text,
  variables,
  recipients = [],
  places,
}: KeySources): Promise<{ readonly key?: BackupKey; readonly warnings: readonly string[] }> {
  const variable = variables[keyVariable];
  const ignored = (name: string, value: string | undefined, winner: string): readonly string[] =>
    value ? [`${name} is ignored, because ${winner} is given`] : [];
  if (file !== undefined) {
    const key = await readBackupKey(file, recipients);
    if (isInFolder(file, places.target)) throw keyInTargetError(file);
    const others = [
      ...ignored("`backupKey`", text, "a key file"),
      ...ignored(keyVariable, variable, "a key file"),
    ];
    return { key, warnings: [...others, ...key.warnings, ...keyFileWarnings(file, places)] };
  }
  if (text !== undefined) {
    const parsed = await parseKeyText(text, await loadAge());
    if (parsed.problem !== null)
      throw badKeyError("`backupKey` is not a backup key", parsed.problem);
    const key = await createKey("`backupKey`", parsed, recipients);
    const other = variable === text ? [] : ignored(keyVariable, variable, "`backupKey`");
    return { key, warnings: [...other, ...key.warnings] };
  }
  if (variable === undefined) return { warnings: [] };
  if (variable.trim() === "") throw emptyVariableError(keyVariable);
  const parsed = await parseKeyText(variable, await loadAge());
  if (parsed.problem !== null)
    throw badKeyError(
      `${keyVariable} is not the text of a backup key`,
      parsed.problem,
      `set ${keyVariable} to the key file's last line, which starts with AGE-SECRET-KEY-`,
      `to run without a key, unset ${keyVariable}`,
    );
  const key = await createKey(keyVariable, parsed, recipients);
  return { key, warnings: key.warnings };
}

export const emptyVariableError = (name: string): OperatorError =>
  badKeyError(
    `${name} is empty`,
    "it is set, so its value has probably been lost on the way to this process",
    `give ${name} its value, or unset it if you do not need it`,
  );

export async function readBackupKey(
  path: string,
  otherRecipients: readonly string[] = [],
): Promise<BackupKey> {
  const parsed = await parseKeyText(readKeyFile(path), await loadAge());
  if (parsed.problem !== null)
    throw badKeyError(`${path} is not a backup key file`, parsed.problem);
  return createKey(path, parsed, otherRecipients);
}

async function createKey(
  source: string,
  { identities, skipsFirstKey }: KeyText,
  otherRecipients: readonly string[],
): Promise<BackupKey> {
  const age = await loadAge();
  for (const recipient of otherRecipients) await checkRecipient(age, recipient);
  const ownRecipients = await Promise.all(identities.map((one) => age.identityToRecipient(one)));
  const recipients = [...new Set([ownRecipients[0]!, ...otherRecipients])];
  const postQuantumCount = recipients.filter((one) => /^age1(?:tag)?pq1/.test(one)).length;
  const warnings = [
    ...(skipsFirstKey
      ? [
          `the first key in ${source} is in a comment, so it only decrypts; to encrypt for it, put it on a line of its own`,
        ]
      : []),
    ...(mixesKeyTypes({ count: recipients.length, postQuantumCount })
      ? [mixedKeyTypesWarning]
      : []),
  ];
  const fingerprint = fingerprintOf(recipients);
  return { age, source, identities, ownRecipients, recipients, fingerprint, warnings };
}

export const fingerprintOf = (recipients: readonly string[]): string =>
  createHash("sha256").update(recipients.toSorted().join()).digest("hex").slice(0, 16);

function readKeyFile(path: string): string {
  if (hideKeys(path) !== path)
    throw unreadableError(
      "",
      "a key was passed instead of a file name",
      `put the key in a file, or in the environment variable ${keyVariable}`,
    );
  try {
    const size = statInputFile(path)?.size ?? 0;
    if (size > fileBytesMax) throw new Error("it is too large to be a key file");
    const bytes = readInputFile(path);
    // A file that age has encrypted is binary, so it must be recognized before it is decoded.
    if (toBinaryString(bytes.subarray(0, 32)).startsWith("age-encryption.org/"))
      throw unreadableError(` ${path}`, encryptedFileProblem, useKeyFile);
    return decodeTextFile(bytes);
  } catch (error) {
    throw error instanceof OperatorError ? error : unreadableError(` ${path}`, errorMessage(error));
  }
}

async function checkRecipient(age: Age, recipient: string): Promise<void> {
  try {
    const encrypter = new age.Encrypter();
    encrypter.addRecipient(recipient);
    await encrypter.encrypt("");
  } catch {
    throw new OperatorError({
      code: "backup-key-invalid",
      message: `cannot encrypt the backup for ${JSON.stringify(shortenPublicKey(hideKeys(recipient)))}`,
      reason: `it is ${explainOtherKey(recipient) ?? "not a valid public key that starts with age1"}`,
      suggestions: ["pass the public key from the comment in the recipient's key file"],
      exitCode: exitCodes.usage,
    });
  }
}

const isInFolder = (path: string, folder: string | undefined): boolean =>
  folder !== undefined && resolve(path).startsWith(resolve(folder) + sep);

/**
 * Returns warnings about a key file that would be lost or stolen together with the data. `data` is
 * the data folder of an embedded node.
 */
export function keyFileWarnings(path: string, { data }: KeySources["places"]): readonly string[] {
  const warnings: string[] = [];
  if (isInFolder(path, data))
    warnings.push(
      `the key file ${path} is in the data folder; keep a copy elsewhere, or you cannot restore the backup after losing this disk`,
    );
  if (process.platform !== "win32" && ((statInputFile(path)?.mode ?? 0) & 0o007) !== 0)
    warnings.push(
      `every user of this machine can access the key file ${path}; run chmod 600 on it`,
    );
  return warnings;
}

/** Creates a key file with a new key, and returns the public key. Never replaces a file. */
export async function createKeyFile(path: string, createdAt: string): Promise<string> {
  const age = await loadAge();
  const identity = await age.generateX25519Identity();
  const publicKey = await age.identityToRecipient(identity);
  const text = `# created: ${createdAt}\n# public key: ${publicKey}\n${identity}\n`;
  try {
    writeFileSync(path, text, { mode: 0o600, flag: "wx", flush: true });
    inheritOwner(path);
    return publicKey;
  } catch (error) {
    const exists = errorCode(error) === "EEXIST";
    throw new OperatorError({
      code: exists ? "file-exists" : "secret-unwritable",
      message: `cannot create the key file ${path}`,
      reason: exists ? "it already exists, and backups may depend on it" : errorMessage(error),
      suggestions: [exists ? "choose another file name" : "check the folder and its permissions"],
      exitCode: exitCodes.environment,
    });
  }
}

const unreadableError = (
  name: string,
  reason: string,
  suggestion = "check the path passed to --backup-key-file and the file's read permission",
): OperatorError =>
  new OperatorError({
    code: "backup-key-invalid",
    message: `cannot read the backup key file${name}`,
    reason,
    suggestions: [suggestion],
    exitCode: exitCodes.environment,
  });

const keyInTargetError = (path: string): OperatorError =>
  badKeyError(
    `the key file ${path} is in the backup folder`,
    "anyone who can read the backup could also decrypt it",
    "move the key file out of that folder",
  );

export const badKeyError = (
  message: string,
  reason: string,
  ...suggestions: readonly string[]
): OperatorError =>
  new OperatorError({
    code: "backup-key-invalid",
    message,
    reason,
    suggestions: suggestions.length > 0 ? suggestions : [useKeyFile],
    exitCode: exitCodes.usage,
  });
