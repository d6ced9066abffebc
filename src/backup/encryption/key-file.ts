/**
 * Reads and creates key files, in the format of `age-keygen`: one private key per line, and
 * comments that start with `#`.
 *
 * New backup files are encrypted for the first key. The other keys only decrypt, which allows a
 * user to change keys and still read older files.
 */
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import { resolve, sep } from "node:path";
import { loadAge } from "#age";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../base/error.ts";
import { hideKeys } from "../../base/safe-message.ts";
import { decodeTextFile } from "../../base/text-file.ts";
import { inheritOwner } from "../../platform/file-owner.ts";
import { readInputFile, statInputFile } from "../../platform/input-file.ts";
import type { Age } from "./load-age.ts";

export type BackupKey = {
  readonly age: Age;
  /** The key file, for messages. */
  readonly path: string;
  /** The private keys, which age calls identities. */
  readonly identities: readonly string[];
  /** The public keys that new files are encrypted for. */
  readonly recipients: readonly string[];
  /** Identifies the set of recipients without revealing them. */
  readonly fingerprint: string;
};

const fileBytesMax = 1 << 20;

export async function readBackupKey(
  path: string,
  otherRecipients: readonly string[] = [],
): Promise<BackupKey> {
  const lines = readKeyFile(path).split(/\r\n?|\n/);
  const age = await loadAge();
  const identities: string[] = [];
  const publicKeys: string[] = [];
  for (const [at, untrimmed] of lines.entries()) {
    const line = untrimmed.trim();
    if (line === "" || line.startsWith("#")) continue;
    // The library's error is dropped, because it can quote the key.
    const publicKey = await age.identityToRecipient(line).catch(() => null);
    if (publicKey === null) throw badKeyFileError(path, explainLine(line, at + 1));
    identities.push(line);
    publicKeys.push(publicKey);
  }
  if (publicKeys[0] === undefined) throw badKeyFileError(path, "it contains no key");
  for (const recipient of otherRecipients) await checkRecipient(age, recipient);
  const recipients = [...new Set([publicKeys[0], ...otherRecipients])];
  const hash = createHash("sha256").update(recipients.toSorted().join());
  return { age, path, identities, recipients, fingerprint: hash.digest("hex").slice(0, 16) };
}

function readKeyFile(path: string): string {
  if (hideKeys(path) !== path) throw unreadableError("", "a key was passed instead of a file name");
  try {
    const size = statInputFile(path)?.size ?? 0;
    if (size > fileBytesMax) throw new Error("it is too large to be a key file");
    return decodeTextFile(readInputFile(path));
  } catch (error) {
    throw unreadableError(` ${path}`, errorMessage(error));
  }
}

function explainLine(line: string, number: number): string {
  if (line.startsWith("age1"))
    return `line ${number} is a public key; pass additional public keys with --backup-recipient`;
  if (/^(age-encryption\.org|-----BEGIN AGE)/.test(line)) return "the file is itself encrypted";
  return `line ${number} is not a valid key that starts with AGE-SECRET-KEY-`;
}

async function checkRecipient(age: Age, recipient: string): Promise<void> {
  try {
    const encrypter = new age.Encrypter();
    encrypter.addRecipient(recipient);
    await encrypter.encrypt("");
  } catch {
    throw new OperatorError({
      code: "backup-key-invalid",
      message: `cannot encrypt the backup for ${JSON.stringify(hideKeys(recipient))}`,
      reason: "it is not a valid public key that starts with age1",
      suggestions: ["pass the public key from the comment in the recipient's key file"],
      exitCode: exitCodes.usage,
    });
  }
}

/**
 * Returns warnings about a key file that would be lost or stolen together with the data. `data` is
 * the data folder of an embedded node.
 */
export function keyFileWarnings(
  path: string,
  { target, data }: { readonly target: string; readonly data?: string },
): readonly string[] {
  const isIn = (folder: string): boolean => resolve(path).startsWith(resolve(folder) + sep);
  const warnings: string[] = [];
  if (isIn(target))
    warnings.push(
      `the key file ${path} is in the backup folder, so it does not protect the backup`,
    );
  if (data !== undefined && isIn(data))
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

const unreadableError = (name: string, reason: string): OperatorError =>
  new OperatorError({
    code: "backup-key-invalid",
    message: `cannot read the backup key file${name}`,
    reason,
    suggestions: ["check the path passed to --backup-key-file and the file's read permission"],
    exitCode: exitCodes.environment,
  });

const badKeyFileError = (path: string, reason: string): OperatorError =>
  new OperatorError({
    code: "backup-key-invalid",
    message: `${path} is not a backup key file`,
    reason,
    suggestions: ["use a file that `rusty-boat cluster backup-key` or `age-keygen` has written"],
    exitCode: exitCodes.usage,
  });
