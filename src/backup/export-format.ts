/**
 * The format of backups, from `client export` and from `etcdctl snapshot save`. It is one JSON object per line:
 *
 *   {"export":"rusty-boat","version":1,"prefix":"","revision":42}  first line; if keys have leases, also "cluster";
 *                                                                  if etcd's API needs a password, "etcdAuth":true;
 *                                                                  if a clock of the store was wrong, "leadMs" (source.ts)
 *   {"key":"color","value":"blue","revision":7}                    a key; if it is not UTF-8: {"b64":"…"}
 *   {"key":"lock","value":"","revision":9,"lease":5,"ttlMs":10000} a key with its lease
 *   {"key":"s","value":"","revision":9,"lease":6,"ttlMs":60000,"expiresAt":"2030-01-31T17:00:00.000Z"}      a key with a TTL
 *   {"end":"rusty-boat","checksum":"1a2b3c4d","keys":2}            last line; shows that the export is complete
 *
 * A file without the first and last line is valid too. The order of keys, empty lines and unknown fields are ignored.
 * A value may also be a number, a boolean, an array or an object; it stands for its JSON text.
 *
 * The checksum is the sum of a CRC-32 for each key with its value and lease, and one for the revision and the cluster of the first
 * line. So it covers all that an import uses, and stays valid if the keys are sorted or the lines are formatted. Release 0.2.0
 * knows no `expiresAt`, so that has a sum of its own, `expiryChecksum`.
 */
import { bytesJson, emptyBytes, encodeUtf8, keyJson, toBinaryString } from "../base/bytes.ts";
import { crc32, crc32OfText } from "../base/checksum.ts";
import { explainDuration, parseDuration } from "../base/duration.ts";
import { formatClusterId, formatHash, isUint48 } from "../base/ids.ts";
import { fieldText, parseJson } from "../base/json-text.ts";
import { parseMoment } from "../base/moment.ts";
import {
  type KeyVersion,
  type LeaseId,
  noLease,
  storeLimits,
} from "../store/operations/command.ts";
import { withExpiry } from "../store/operations/times.ts";

const formatName = "rusty-boat";
export const exportVersion = 1;

/** A lease of the cluster that was saved. `id` and `ttlMs` are 0 if the input lacks them. */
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

/** Returns the lines of one export as objects. */
export class ExportLines {
  #keys = 0;
  readonly #checksum = new ExportChecksum();

  get keys(): number {
    return this.#keys;
  }

  first(head: {
    prefix: string;
    revision: number;
    cluster: number | null;
    hasAuth?: boolean;
    leadMs?: number;
  }): object {
    const { prefix, revision, cluster } = head;
    this.#checksum.addFirst(head);
    const line = { export: formatName, version: exportVersion, prefix: keyJson(prefix), revision };
    return {
      ...line,
      ...(cluster === null ? {} : { cluster: formatClusterId(cluster) }),
      ...(head.hasAuth === true ? { etcdAuth: true } : {}),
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
      readonly hasAuth?: true;
      readonly leadMs?: number;
    }
  | ({ readonly kind: "key" } & SavedKey)
  /** Earlier releases write no checksum. */
  | ({ readonly kind: "last"; readonly keys: number } & Checksums)
  /** `reason` is the predicate of a sentence whose subject is the line. */
  | { readonly kind: "malformed"; readonly reason: string; readonly isNotBase64?: true };

/** `value` is the parsed text, if the caller has it already. */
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
    return { ...first, ...lead, ...(value["etcdAuth"] === true ? { hasAuth: true } : {}) };
  }
  if (value["end"] === formatName) {
    const { keys, checksum, expiryChecksum } = value;
    return typeof keys === "number"
      ? { kind: "last", keys, checksum: textOf(checksum), expiryChecksum: textOf(expiryChecksum) }
      : malformed("has no number of keys");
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

/** A checksum of the wrong type becomes a text that matches no checksum. */
const textOf = (checksum: unknown): string | undefined =>
  checksum === undefined || typeof checksum === "string" ? checksum : "";

/** Returns the problem if the field is invalid. */
function parseTtl(field: unknown): number | undefined | string {
  if (field === undefined || field === null || typeof field === "number") return field ?? undefined;
  const text = typeof field === "string" ? field.replace(/^\d+$/, "$&ms") : "";
  return parseDuration(text) ?? explainDuration(text) ?? 'write milliseconds, or "30s"';
}

/** A TTL without a lease comes from another program, which has its own range and its own ways to say "none". */
function parseForeignTtl(field: unknown): number | undefined | string {
  if (field === false || (typeof field === "string" && /^(|-1|none|never)$/i.test(field)))
    return undefined;
  const ttlMs = parseTtl(field);
  if (typeof ttlMs !== "number") return ttlMs;
  if (ttlMs <= 0 || ttlMs > storeLimits.leaseMsMax) return undefined;
  return Math.max(Math.ceil(ttlMs), storeLimits.leaseMsMin);
}

/** Returns the problem if the field is invalid. */
function parseExpiresAt(field: unknown): number | undefined | string {
  if (field === undefined || field === null || typeof field === "number") return field ?? undefined;
  const advice = 'write milliseconds since 1970, or "2030-01-31T17:00:00Z"';
  if (typeof field !== "string") return advice;
  const moment = parseMoment(field, null);
  return moment.kind === "time" ? moment.timeMs : (moment.problem ?? advice);
}

export const malformed = (reason: string): ExportLine => ({ kind: "malformed", reason });

export type JsonFields = Readonly<Record<string, unknown>>;

export function parseObject(text: string): JsonFields | null {
  const value = parseJson(text);
  return isRecord(value) ? value : null;
}

export const isRecord = (value: unknown): value is JsonFields =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Whether the value stands for its JSON text. `null` does not: it could also mean an empty value or a deleted key. */
const isJsonValue = (value: unknown): boolean =>
  isRecord(value) ? Object.keys(value).join() !== "b64" : typeof (value ?? "") !== "string";

const base64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;

export const decodeBase64 = (text: unknown): Uint8Array | null =>
  typeof text === "string" && base64.test(text)
    ? new Uint8Array(Buffer.from(text, "base64"))
    : null;

/** Rejects strings with unpaired surrogates: UTF-8 cannot represent them. */
export function bytesFromJson(value: unknown): Uint8Array | null {
  if (typeof value === "string") return value.isWellFormed() ? encodeUtf8(value) : null;
  return isRecord(value) ? decodeBase64(value["b64"]) : null;
}
