/** Describes for how many keys a backup is encrypted, and warns about a weak choice of keys. */
import { pluralize } from "../../base/plural.ts";

/** What the header of an encrypted file reveals about the keys that can decrypt the file. */
export type Recipients = {
  /** See `BackupKey.fingerprint`. Null if another program has encrypted the file. */
  readonly fingerprint: string | null;
  readonly count: number;
  readonly postQuantumCount: number;
};

/** The fields that results, logs and metrics show. The count is 0 without encryption, or if it is unknown. */
export type Encryption = { readonly encrypted: boolean; readonly recipientCount: number };

export const encryptionFor = (recipientCount = 0): Encryption => ({
  encrypted: recipientCount > 0,
  recipientCount,
});

export const formatEncryption = ({ encrypted, recipientCount }: Encryption): string =>
  recipientCount > 0
    ? `encrypted for ${pluralize(recipientCount, "key")}`
    : `${encrypted ? "" : "not "}encrypted`;

/** The age specification advises against this mix, because the weakest key opens the file. */
export const mixesKeyTypes = ({
  count,
  postQuantumCount,
}: Omit<Recipients, "fingerprint">): boolean => postQuantumCount > 0 && postQuantumCount < count;

export const mixedKeyTypesWarning =
  "the backup is encrypted for both post-quantum and classic keys, so it is not safe against a quantum computer; use only keys from `age-keygen -pq`";

/** A post-quantum public key has about 2,000 characters. */
export const shortenPublicKey = (key: string): string =>
  key.length > 80 ? `${key.slice(0, 24)}…${key.slice(-8)}` : key;
