/**
 * Parses the records of an import. It accepts our own export format (export-format.ts) and the
 * following formats of other stores, which use base64:
 *
 * ```
 *   etcdctl get -w json
 *     {"key":"Y29sb3I=","create_revision":2,"mod_revision":2,"version":1,"value":"Ymx1ZQ=="}
 *   consul kv export
 *     {"key":"color","flags":0,"value":"Ymx1ZQ=="}
 *   Consul's HTTP API
 *     {"LockIndex":0,"Key":"color","Flags":0,"Value":"Ymx1ZQ==","ModifyIndex":7}
 * ```
 *
 * A tool such as `jq` may have decoded these records, and text such as `8080` is also valid base64.
 * The parser therefore decodes only inside etcd's response object, or if the user names the format.
 */
import { toBinaryString } from "../../base/bytes.ts";
import { isUint48, noStore, type StoreId } from "../../base/ids.ts";
import {
  bytesFromJson,
  decodeBase64,
  type ExportLine,
  isRecord,
  type JsonFields,
  malformed,
  meansNoExpiry,
  parseExportLine,
  parseObject,
} from "../export-format.ts";
import { type JsonRecord, recordCharactersMax } from "./json-records.ts";

export const importFormats = ["rusty-boat", "etcd", "consul"] as const;
export type ImportFormat = (typeof importFormats)[number];
type ForeignFormat = Exclude<ImportFormat, "rusty-boat">;

/**
 * A parsed input record. The kind "response" is the outer object that wraps the keys in an etcd
 * response. A key has `isSkipped` if it must not be imported because of its lease.
 */
export type ImportRecord =
  (ExportLine & { readonly isSkipped?: true }) | { readonly kind: "response" };

/** Record counts for the checks and warnings about an import as a whole. */
export type ImportRemarks = Record<"etcd" | "withoutValue", number>;

/** Matches the names under which other systems export a key's expiry. */
const expiryField = /^(p?ttl|p?expir|exp$|time_?to_?live|max_?age)/i;

/** The fields of a key in the exports of all releases. */
const exportedFields = ["key", "value", "revision", "rev", "lease", "ttlMs", "expiresAt"];

export class ImportParser {
  readonly remarks: ImportRemarks = { etcd: 0, withoutValue: 0 };
  /** The highest revision of the source store that any record has mentioned so far. */
  knownRevision = 0;
  /** See `SavedStore.store`. */
  store: StoreId | null = null;
  /** The number of keys that were skipped because of their lease. */
  skippedKeys = 0;
  /** Whether etcd's latest response says that it has more keys than it contains. */
  isPartial = false;
  readonly #skipsLeased: boolean;
  /** The format that the user has named, or that the first line of an export has declared. */
  #format: ImportFormat | undefined;
  /** The database, namespace and partition of the first key. */
  #namespace: string | undefined;

  constructor(format?: ImportFormat, { skipsLeased = false } = {}) {
    this.#format = format;
    this.#skipsLeased = skipsLeased;
  }

  parse({ text, list }: JsonRecord): ImportRecord {
    const fields = parseObject(text);
    if (fields === null) {
      if (text.length <= recordCharactersMax) return malformed("is not a JSON object");
      return malformed(`exceeds the limit of ${recordCharactersMax} characters`);
    }
    if (isEtcdResponse(fields)) {
      const isCountOnly = fields["kvs"] === undefined && isSet(fields["count"]);
      this.isPartial = fields["more"] === true || isCountOnly;
      if (isRecord(fields["header"])) this.#noteRevision(fields["header"]["revision"]);
      return { kind: "response" };
    }
    const format = this.#format ?? (list?.kind === "kvs" ? "etcd" : undefined);
    const foreign = format === undefined ? foreignFormatOf(fields) : null;
    if (foreign !== null) return undeclaredFormat(foreign);
    const parsed = parsers[format ?? "rusty-boat"](fields, text);
    if (parsed.kind === "first") {
      this.#format = "rusty-boat";
      this.store = parsed.store ?? noStore;
      this.#noteRevision(parsed.revision);
    }
    if (parsed.kind !== "key") return parsed;
    // An export that has been edited has no first line, and thus no store ID.
    if (this.store === null || this.store === noStore) this.#noteExportedKey(fields);
    if (format === "etcd") this.#noteRevision(fields["mod_revision"] ?? fields["modRevision"]);
    const isLeased = isSet(fields["lease"]) || isSet(fields["Session"]);
    // In an export, `expiresAt` marks a key that has a TTL and no holder.
    if (isLeased && this.#skipsLeased && parsed.lease?.expiresAt === undefined) {
      this.skippedKeys += 1;
      return { ...parsed, isSkipped: true };
    }
    if (format === "etcd") {
      this.remarks.etcd += 1;
      this.remarks.withoutValue += Number(fields["value"] === undefined);
    }
    const lostExpiry = parsed.lease === undefined ? findLostExpiry(fields, isLeased) : null;
    const lostFlags = format === "consul" ? findLostFlags(fields) : null;
    return lostExpiry ?? lostFlags ?? this.#checkNamespace(fields, format) ?? parsed;
  }

  /** Rejects a record from a second keyspace, such as another database of Redis. */
  #checkNamespace(fields: JsonFields, format: ImportFormat | undefined): ExportLine | null {
    // Outside Consul, as in Kafka, a partition holds a share of one keyspace.
    const isConsul = format === "consul" || "flags" in fields;
    const namespace = [
      fields["db"] ?? fields["database"],
      fields["namespace"] ?? fields["Namespace"],
      isConsul ? (fields["partition"] ?? fields["Partition"]) : undefined,
    ]
      .map((name) => (isSet(name) ? scalarText(name) : "default"))
      .join("/");
    this.#namespace ??= namespace;
    if (namespace === this.#namespace) return null;
    return malformed(
      "belongs to a second database, namespace or partition, whose keys could replace those of the first",
      'give the keys of each one a prefix of their own, and remove the field that names it, such as "db" or "namespace"',
    );
  }

  #noteExportedKey(fields: JsonFields): void {
    if (!isUint48(fields["revision"]) || !hasOnly(fields, exportedFields)) return;
    this.store = noStore;
    this.#noteRevision(fields["revision"]);
  }

  #noteRevision(field: unknown): void {
    const revision = Number(scalarText(field));
    if (isUint48(revision)) this.knownRevision = Math.max(this.knownRevision, revision);
  }
}

/** Rejects a record that is meant to expire, but whose key would be permanent. */
function findLostExpiry(fields: JsonFields, isLeased: boolean): ExportLine | null {
  const setExpiry =
    'only "ttlMs" (milliseconds) and "expiresAt" (a time) set an expiry, in records like {"key":"k","value":"v","ttlMs":60000}';
  if (isLeased)
    return malformed(
      "has a lease or a session that cannot be imported, so its key would never expire",
      "to leave out such keys, pass --skip-leased",
      'to import the key as a permanent one, remove its "lease" or "Session" field',
    );
  const name = Object.keys(fields).find(
    (one) => expiryField.test(one) && !meansNoExpiry(fields[one]),
  );
  if (name === undefined) return null;
  return malformed(
    `has the field ${JSON.stringify(name)}, but its key would never expire`,
    setExpiry,
    "to import the key as a permanent one, remove the field",
  );
}

const findLostFlags = (fields: JsonFields): ExportLine | null =>
  isSet(fields["flags"] ?? fields["Flags"])
    ? malformed(
        "has Consul flags, which the store cannot keep",
        "to import the keys without their flags, remove them: jq 'map(del(.flags, .Flags))' FILE",
      )
    : null;

/**
 * Converts a scalar to a string. Objects and arrays become "", because `String()` can throw on an
 * object with a `toString` field or on a deeply nested array.
 */
const scalarText = (value: unknown): string =>
  typeof value === "object" && value !== null ? "" : String(value);

/**
 * Returns whether a field has a non-default value. "0" counts as unset because etcd's HTTP API
 * encodes numbers as strings.
 */
const isSet = (value: unknown): boolean =>
  ![undefined, null, 0, "0", "", "default"].some((unset) => unset === value);

const hasOnly = (fields: JsonFields, names: readonly string[]): boolean =>
  Object.keys(fields).every((name) => names.includes(name));

/**
 * Returns whether the object is the outer object of an etcd response. `JsonRecords` has already
 * extracted the keys from the response, so the `kvs` field is normally an empty array. If the
 * response had no keys, etcd omits the field.
 */
function isEtcdResponse(fields: JsonFields): boolean {
  const { header, kvs } = fields;
  const isEmpty = Array.isArray(kvs) ? kvs.length === 0 : kvs === undefined && isRecord(header);
  return isEmpty && hasOnly(fields, ["header", "kvs", "more", "count"]);
}

const etcdRevisions = ["create_revision", "mod_revision", "createRevision", "modRevision"];

/** Returns the store that a record comes from according to its fields, or null for our own format. */
function foreignFormatOf(fields: JsonFields): ForeignFormat | null {
  const { key, value, flags } = fields;
  if (key === undefined && typeof fields["Key"] === "string" && "Flags" in fields) return "consul";
  if (typeof key !== "string" || typeof (value ?? "") !== "string") return null;
  if (etcdRevisions.some((name) => name in fields)) return "etcd";
  const isConsul = hasOnly(fields, ["key", "flags", "value", "namespace", "partition"]);
  return isConsul && /^(\d+|null)$/.test(scalarText(flags)) ? "consul" : null;
}

const plainTextAdvice = "if keys and values are plain text: --format rusty-boat";

const undeclaredFormat = (format: ForeignFormat): ExportLine =>
  malformed(
    `has fields of ${format === "etcd" ? "etcd" : "Consul"}, so its value could be base64 or plain text`,
    `if the records are as ${format === "etcd" ? "etcd" : "Consul"} printed them: --format ${format}`,
    plainTextAdvice,
  );

const notBase64 = (reason: string): ExportLine => malformed(reason, plainTextAdvice);

const parsers: Record<ImportFormat, (fields: JsonFields, text: string) => ExportLine> = {
  "rusty-boat": (fields, text) => parseExportLine(text, fields),
  etcd: parseEtcdKey,
  consul: parseConsulKey,
};

/** Parses a key in etcd's JSON format, which omits `value` if it is empty. */
function parseEtcdKey(fields: JsonFields): ExportLine {
  const key = decodeBase64(fields["key"]);
  const value = decodeBase64(fields["value"] ?? "");
  if (key === null) return notBase64('is an etcd record, but its "key" is not base64');
  if (value === null) return notBase64('is an etcd record, but its "value" is not base64');
  return { kind: "key", key: toBinaryString(key), value };
}

function parseConsulKey(fields: JsonFields): ExportLine {
  const key = bytesFromJson(fields["key"] ?? fields["Key"]);
  const value = decodeBase64(fields["value"] ?? fields["Value"] ?? "");
  if (key === null)
    return malformed('is a Consul record, but its "key" is missing or not a string');
  if (value === null) return notBase64('is a Consul record, but its "value" is not base64');
  return { kind: "key", key: toBinaryString(key), value };
}
