/**
 * The export format, which `client export` and `etcdctl snapshot save` produce. Each line is one
 * JSON object:
 *
 * ```
 *   First line:
 *     {"export":"rusty-boat","version":1,"prefix":"","revision":42,"store":"5f0c2a9e41d7"}
 *   A key (bytes that are not valid UTF-8 are written as {"b64":"…"}):
 *     {"key":"color","value":"blue","revision":7}
 *   A key with a lease:
 *     {"key":"lock","value":"","revision":9,"lease":5,"ttlMs":10000}
 *   A key with a TTL (wrapped here):
 *     {"key":"s","value":"","revision":9,"lease":6,"ttlMs":60000,
 *      "expiresAt":"2030-01-31T17:00:00.000Z"}
 *   Last line, which shows that the export is complete:
 *     {"end":"rusty-boat","checksum":"1a2b3c4d","keys":2}
 * ```
 *
 * The first line also contains `"cluster"` if any keys have leases, `"etcdAuth":true` if the etcd
 * API requires a password, and `"leadMs"` if the store has a clock offset because a clock was wrong
 * (see source.ts).
 *
 * A file without the first and last lines is also valid. Keys can be in any order, and empty lines
 * and most unknown fields are ignored (see import-parser.ts). A value can also be a number, boolean, array or object, in which
 * case its JSON text is stored.
 *
 * The checksum is a sum of CRC-32s: one for each key with its value and lease, and one for the
 * revision and cluster in the first line. It therefore stays valid if the keys are sorted or the
 * lines are reformatted. Release 0.2.0 does not know about `expiresAt`, so that field is covered by
 * a separate sum, `expiryChecksum`. No sum covers `store`, which is absent up to release 0.13.0: a
 * damaged ID only makes the export count as another store's.
 */
import { bytesJson, emptyBytes, encodeUtf8, keyJson, toBinaryString } from "../base/bytes.ts";
import { crc32, crc32OfText } from "../base/checksum.ts";
import { explainDuration, formatDuration, parseDuration } from "../base/duration.ts";
import {
  formatClusterId,
  formatHash,
  formatStoreId,
  isUint48,
  noStore,
  type StoreId,
} from "../base/ids.ts";
import { fieldText, parseJson } from "../base/json-text.ts";
import { parseTimestamp } from "../base/timestamp.ts";
import { type KeyVersion, type LeaseId, noLease, storeLimits } from "../operations/command.ts";
import { withExpiry } from "../operations/key-timestamps.ts";

const formatName = "rusty-boat";
export const exportVersion = 1;

/**
 * A lease in the cluster that was backed up or exported. `id` and `ttlMs` are 0 if the input does
 * not contain them.
 */
export type SavedLease = {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly expiresAt?: number | undefined;
};

export const savedLeaseOf = (
  { lease: id, expiresAt }: KeyVersion,
  ttlOf: (lease: LeaseId) => number,
): SavedLease | undefined =>
  id === noLease ? undefined : withExpiry({ id, ttlMs: ttlOf(id) }, expiresAt);

type SavedKey = {
  readonly key: string;
  readonly value: Uint8Array;
  readonly lease?: SavedLease | undefined;
};

type Checksums = {
  readonly checksum: string | undefined;
  readonly expiryChecksum?: string | undefined;
};

export class ExportChecksum {
  #sum = 0;
  #expirySum: number | undefined;

  addFirst({ revision, cluster }: { revision: number; cluster: number | null }): void {
    this.#sum = (this.#sum + crc32OfText(`first ${revision} ${cluster}`)) >>> 0;
  }

  addKey({ key, value, lease }: SavedKey): void {
    const head = `${lease?.id ?? noLease} ${lease?.ttlMs ?? 0} ${key.length} ${key}`;
    this.#sum = (this.#sum + crc32(value, crc32OfText(head))) >>> 0;
    if (lease?.expiresAt === undefined) return;
    this.#expirySum = ((this.#expirySum ?? 0) + crc32OfText(`${lease.expiresAt} ${key}`)) >>> 0;
  }

  get fields(): Checksums {
    const checksum = formatHash(this.#sum);
    if (this.#expirySum === undefined) return { checksum };
    return { checksum, expiryChecksum: formatHash(this.#expirySum) };
  }

  matches({ checksum, expiryChecksum }: Checksums): boolean {
    return checksum === this.fields.checksum && expiryChecksum === this.fields.expiryChecksum;
  }
}

/**
 * Builds the lines of one export as objects, keeping a running key count and checksum for the last
 * line.
 */
export class ExportLines {
  #keys = 0;
  readonly #checksum = new ExportChecksum();

  get keys(): number {
    return this.#keys;
  }

  first(head: {
    prefix: string;
    revision: number;
    store: StoreId;
    cluster: number | null;
    hasAuth: boolean;
    leadMs: number;
  }): object {
    const { prefix, revision, store, cluster } = head;
    this.#checksum.addFirst(head);
    const line = { export: formatName, version: exportVersion, prefix: keyJson(prefix), revision };
    return {
      ...line,
      ...(store === noStore ? {} : { store: formatStoreId(store) }),
      ...(cluster === null ? {} : { cluster: formatClusterId(cluster) }),
      ...(head.hasAuth ? { etcdAuth: true } : {}),
      ...(head.leadMs ? { leadMs: head.leadMs } : {}),
    };
  }

  key(item: KeyVersion, ttlOf: (lease: LeaseId) => number): object {
    const { key, revision } = item;
    const value = item.value ?? emptyBytes;
    const lease = savedLeaseOf(item, ttlOf);
    this.#keys += 1;
    this.#checksum.addKey({ key, value, lease });
    const line = { key: keyJson(key), value: bytesJson(value), revision };
    if (lease === undefined) return line;
    const { id, ttlMs, expiresAt } = lease;
    const expiry = expiresAt === undefined ? {} : { expiresAt: new Date(expiresAt).toISOString() };
    return { ...line, lease: id, ttlMs, ...expiry };
  }

  last(): object {
    return { end: formatName, ...this.#checksum.fields, keys: this.#keys };
  }
}

export type ExportLine =
  | {
      readonly kind: "first";
      readonly version: number;
      readonly revision: number;
      readonly cluster: number | null;
      readonly store?: StoreId;
      readonly hasAuth?: true;
      readonly leadMs?: number;
    }
  | ({ readonly kind: "key" } & SavedKey)
  /** The last line. Exports from older releases have no checksum. */
  | ({ readonly kind: "last"; readonly keys: number } & Checksums)
  /** An invalid line. `reason` completes a sentence about the line, as in "has no version". */
  | { readonly kind: "malformed"; readonly reason: string; readonly advice?: readonly string[] };

/**
 * Parses one line of an export. A caller that has already parsed the JSON can pass it as `value`.
 */
export function parseExportLine(text: string, value = parseObject(text)): ExportLine {
  if (value === null) return malformed("is not a JSON object");
  if (value["export"] === formatName) {
    const { version, revision, cluster } = value;
    if (typeof version !== "number") return malformed("has no version");
    const id = typeof cluster === "string" ? Number.parseInt(cluster, 16) : null;
    const first = {
      kind: "first",
      version,
      revision: isUint48(revision) ? revision : 0,
      cluster: id,
    } as const;
    const lead = Number.isSafeInteger(value["leadMs"]) ? { leadMs: value["leadMs"] as number } : {};
    const storeId = Number(`0x${textOf(value["store"])}`);
    const store = isUint48(storeId) ? { store: storeId } : {};
    return {
      ...first,
      ...store,
      ...lead,
      ...(value["etcdAuth"] === true ? { hasAuth: true } : {}),
    };
  }
  if (value["end"] === formatName) {
    const { keys, checksum, expiryChecksum } = value;
    return typeof keys === "number"
      ? { kind: "last", keys, checksum: textOf(checksum), expiryChecksum: textOf(expiryChecksum) }
      : malformed("has no key count");
  }
  const key = bytesFromJson(value["key"]);
  const bytes = isJsonValue(value["value"])
    ? encodeUtf8(fieldText(text, "value"))
    : bytesFromJson(value["value"]);
  if (key === null) return malformed('has no "key" that is a string or {"b64":"…"}');
  if (bytes === null)
    return malformed(
      'has no "value" that is a string, a number, a boolean, an array, an object or {"b64":"…"}',
    );
  const hasLease = isUint48(value["lease"]) && value["lease"] !== noLease;
  const ttlMs = hasLease ? parseTtl(value["ttlMs"]) : parseForeignTtl(value["ttlMs"]);
  if (typeof ttlMs === "string") return malformed(`has an invalid "ttlMs": ${ttlMs}`);
  const expiresAt = parseExpiresAt(value["expiresAt"]);
  if (typeof expiresAt === "string") return malformed(`has an invalid "expiresAt": ${expiresAt}`);
  const id = ttlMs !== undefined && isUint48(value["lease"]) ? value["lease"] : noLease;
  const saved = { id, ttlMs: ttlMs ?? 0 };
  const expires = id !== noLease || saved.ttlMs !== 0 || expiresAt !== undefined;
  const lease = expires ? withExpiry(saved, expiresAt) : undefined;
  return { kind: "key", key: toBinaryString(key), value: bytes, lease };
}

/**
 * Normalizes a checksum field. A value of the wrong type becomes "", which never matches a
 * checksum.
 */
const textOf = (checksum: unknown): string | undefined =>
  checksum === undefined || typeof checksum === "string" ? checksum : "";

/**
 * Parses a `ttlMs` field. Returns milliseconds, undefined if the field is absent, or an error
 * message if it is invalid.
 */
function parseTtl(field: unknown): number | undefined | string {
  if (field === undefined || field === null || typeof field === "number") return field ?? undefined;
  const text = typeof field === "string" ? field.replace(/^\d+$/, "$&ms") : "";
  return (
    parseDuration(text) ??
    explainDuration(text) ??
    'use a number of milliseconds or a duration like "30s"'
  );
}

export const meansNoExpiry = (field: unknown): boolean =>
  field === null ||
  (typeof field !== "object" && /^(|0|-1|false|none|never)$/i.test(String(field ?? "")));

/** A smaller Unix time would be before 1974 in milliseconds, so it must be in seconds. */
const unixMsMin = 1e11;

/**
 * Parses the TTL field of a record that has no lease. Such a record comes from another system. That
 * system may allow a different range of TTLs and may write "no expiry" as -1, "never" or a similar
 * value.
 */
function parseForeignTtl(field: unknown): number | undefined | string {
  if (meansNoExpiry(field)) return undefined;
  const ttlMs = parseTtl(field);
  if (typeof ttlMs !== "number") return ttlMs;
  if (ttlMs < 0) return "it is negative; for a key that does not expire, omit the field";
  if (ttlMs > storeLimits.leaseMsMax)
    return `it exceeds ${formatDuration(storeLimits.leaseMsMax)}; for a key that does not expire, omit the field`;
  return Math.max(Math.ceil(ttlMs), storeLimits.leaseMsMin);
}

/**
 * Parses an `expiresAt` field. Returns Unix milliseconds, undefined if the field is absent, or an
 * error message if it is invalid.
 */
function parseExpiresAt(field: unknown): number | undefined | string {
  if (field === undefined || field === null) return undefined;
  const advice = 'use a Unix timestamp in milliseconds or a time like "2030-01-31T17:00:00Z"';
  if (typeof field === "number") return field < unixMsMin ? advice : field;
  if (typeof field !== "string") return advice;
  const moment = parseTimestamp(field, null);
  return moment.kind === "time" ? moment.timeMs : (moment.problem ?? advice);
}

export const malformed = (reason: string, ...advice: readonly string[]): ExportLine =>
  advice.length === 0 ? { kind: "malformed", reason } : { kind: "malformed", reason, advice };

export type JsonFields = Readonly<Record<string, unknown>>;

export function parseObject(text: string): JsonFields | null {
  const value = parseJson(text);
  return isRecord(value) ? value : null;
}

export const isRecord = (value: unknown): value is JsonFields =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/**
 * Returns whether the value should be imported as its JSON text. Returns false for `null`, because
 * `null` could also stand for an empty value or a deleted key.
 */
const isJsonValue = (value: unknown): boolean =>
  isRecord(value) ? Object.keys(value).join() !== "b64" : typeof (value ?? "") !== "string";

const base64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;

export const decodeBase64 = (text: unknown): Uint8Array | null =>
  typeof text === "string" && base64.test(text) ? Uint8Array.fromBase64(text) : null;

/**
 * Converts a string or a `{"b64":"…"}` object to bytes. Returns null for anything else, and for
 * strings with unpaired surrogates, which UTF-8 cannot represent.
 */
export function bytesFromJson(value: unknown): Uint8Array | null {
  if (typeof value === "string") return value.isWellFormed() ? encodeUtf8(value) : null;
  return isRecord(value) ? decodeBase64(value["b64"]) : null;
}
