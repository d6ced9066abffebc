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
 */
import { decodeUtf8, toBinaryString } from "../base/bytes.ts";
import { isUint48 } from "../base/ids.ts";
import {
  bytesFromJson,
  decodeBase64,
  type ExportLine,
  isRecord,
  type JsonFields,
  malformed,
  parseExportLine,
  parseObject,
} from "./export-format.ts";
import { type JsonRecord, recordCharactersMax } from "./json-records.ts";

export const importFormats = ["rusty-boat", "etcd", "consul"] as const;
export type ImportFormat = (typeof importFormats)[number];
type ForeignFormat = Exclude<ImportFormat, "rusty-boat">;

/**
 * A parsed input record. The kind "response" is the outer object that wraps the keys in an etcd
 * response. A key has `isSkipped` if it must not be imported because of its lease.
 */
export type ImportRecord =
  | (ExportLine & { readonly isSkipped?: true })
  | { readonly kind: "response" };

/**
 * Record counts for an import's notes and warnings. There is one count for each foreign format
 * (etcd or Consul), and one for each kind of data that is dropped or cannot be interpreted
 * reliably.
 */
export type ImportRemarks = Record<
  | ForeignFormat
  | "leases"
  | "unknownExpiries"
  | "withoutValue"
  | "partialResponses"
  | "flags"
  | "sessions"
  | "namespaces"
  | "readAsText",
  number
>;

type Look = "base64" | "text" | "unknown";

const permanentKeysMax = 3;

export class ImportParser {
  readonly remarks: ImportRemarks = {
    etcd: 0,
    consul: 0,
    leases: 0,
    unknownExpiries: 0,
    withoutValue: 0,
    partialResponses: 0,
    flags: 0,
    sessions: 0,
    namespaces: 0,
    readAsText: 0,
  };
  /** The highest revision of the source store that any record has mentioned so far. */
  knownRevision = 0;
  /** The number of keys that were skipped because of their lease. */
  skippedKeys = 0;
  /** The first few keys that lose their lease or session in the import. */
  readonly permanentKeys: string[] = [];
  readonly #skipsLeased: boolean;
  /** What the keys and values look like in records that do not reveal their format. */
  readonly #looks = { key: new Set<Look>(), value: new Set<Look>() };
  readonly #format: ImportFormat | undefined;
  /**
   * If true, records outside of arrays are parsed in our own format, regardless of their fields.
   */
  #hasOwnLines = false;

  /** If `format` is omitted, it is detected from the fields of each record. */
  constructor(format?: ImportFormat, { skipsLeased = false } = {}) {
    this.#format = format;
    this.#skipsLeased = skipsLeased;
  }

  /** The format that would decode the values, if they were read as text but all look like base64. */
  get likelyFormat(): ForeignFormat | null {
    const isEncoded = (looks: Set<Look>): boolean => looks.has("base64") && !looks.has("text");
    if (!isEncoded(this.#looks.value)) return null;
    return isEncoded(this.#looks.key) ? "etcd" : "consul";
  }

  parse({ text, list }: JsonRecord): ImportRecord {
    const fields = parseObject(text);
    if (fields === null) {
      if (text.length <= recordCharactersMax) return malformed("is not a JSON object");
      return malformed(`exceeds the limit of ${recordCharactersMax} characters`);
    }
    if (isEtcdResponse(fields)) {
      const isCountOnly = fields["kvs"] === undefined && isSet(fields["count"]);
      if (fields["more"] === true || isCountOnly) this.remarks.partialResponses += 1;
      if (isRecord(fields["header"])) this.#noteRevision(fields["header"]["revision"]);
      return { kind: "response" };
    }
    const format = this.#format ?? this.#recognise(fields, list);
    const parseForeign = format === "etcd" ? parseEtcdKey : parseConsulKey;
    const parsed = format === "rusty-boat" ? parseExportLine(text, fields) : parseForeign(fields);
    this.#hasOwnLines ||= parsed.kind === "first";
    if (parsed.kind === "first") this.#noteRevision(parsed.revision);
    if (format === "etcd") this.#noteRevision(fields["mod_revision"] ?? fields["modRevision"]);
    if (format !== "rusty-boat") this.remarks[format] += 1;
    if (parsed.kind !== "key") return parsed;
    // In an export, `expiresAt` marks a key that has a TTL and no holder.
    if (isSet(fields[format === "consul" ? "Session" : "lease"]) && !isSet(fields["expiresAt"])) {
      if (this.#skipsLeased) {
        this.skippedKeys += 1;
        return { ...parsed, isSkipped: true };
      }
      if (parsed.lease === undefined && this.permanentKeys.length < permanentKeysMax)
        this.permanentKeys.push(parsed.key);
    }
    if (format !== "rusty-boat") this.#count(format, fields);
    else {
      if (parsed.lease === undefined) this.#countLostExpiry(fields);
      this.#noteLooks(fields);
    }
    return parsed;
  }

  #noteLooks(fields: JsonFields): void {
    if (this.#format !== undefined || this.#hasOwnLines || this.#looks.value.has("text")) return;
    for (const name of ["key", "value"] as const) {
      const field = fields[name] ?? "";
      const isDecodable = typeof field === "string" && decodeBase64(field) !== null;
      this.#looks[name].add(isDecodable ? classify(field) : "text");
    }
  }

  /**
   * Determines a record's format.
   *
   * etcd and Consul use base64, but a tool such as `jq` may already have decoded their records. If
   * the first etcd or Consul line contains plain text, that line and all later lines are parsed in
   * our own format. Our format expects plain text and ignores unknown fields.
   */
  #recognise(fields: JsonFields, list: JsonRecord["list"]): ImportFormat {
    if (list !== null) return list.kind === "kvs" ? "etcd" : detectFormat(fields);
    const format = this.#hasOwnLines ? "rusty-boat" : detectFormat(fields);
    if (format === "rusty-boat" || this.remarks[format] > 0 || !isDecoded(format, fields))
      return format;
    this.remarks.readAsText += 1;
    this.#hasOwnLines = true;
    return "rusty-boat";
  }

  #noteRevision(field: unknown): void {
    const revision = Number(scalarText(field));
    if (isUint48(revision)) this.knownRevision = Math.max(this.knownRevision, revision);
  }

  /**
   * Counts records that appear to have a lease or an expiry field but are imported without an
   * expiry.
   */
  #countLostExpiry(fields: JsonFields): void {
    const names = Object.keys(fields).filter((name) => isSet(fields[name]));
    this.remarks.leases += Number(names.includes("lease"));
    this.remarks.unknownExpiries += Number(names.some((name) => /^(p?ttl|expir)/i.test(name)));
  }

  #count(format: ForeignFormat, fields: JsonFields): void {
    const { remarks } = this;
    const has = (...names: string[]) => Number(names.some((name) => isSet(fields[name])));
    if (format === "etcd") {
      remarks.leases += has("lease");
      remarks.withoutValue += Number(fields["value"] === undefined);
    } else {
      remarks.flags += has("flags", "Flags");
      remarks.sessions += has("Session");
      remarks.namespaces += has("namespace", "partition", "Namespace", "Partition");
    }
  }
}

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

function detectFormat(fields: JsonFields): ImportFormat {
  const { key, value, flags } = fields;
  if (key === undefined && typeof fields["Key"] === "string" && "Flags" in fields) return "consul";
  if (typeof key !== "string" || typeof (value ?? "") !== "string") return "rusty-boat";
  if (etcdRevisions.some((name) => name in fields)) return "etcd";
  const isConsul = hasOnly(fields, ["key", "flags", "value", "namespace", "partition"]);
  return isConsul && /^(\d+|null)$/.test(scalarText(flags)) ? "consul" : "rusty-boat";
}

const notBase64 = (reason: string): ExportLine => ({
  kind: "malformed",
  reason,
  isNotBase64: true,
});

/**
 * Returns whether a record's base64 fields appear to have been decoded already. The fields count as
 * decoded if at least one field is plain text and no field looks like base64.
 */
function isDecoded(format: ForeignFormat, { key, value }: JsonFields): boolean {
  if (typeof key !== "string" || typeof value !== "string") return false;
  const kinds = (format === "etcd" ? [key, value] : [value]).map(classify);
  return kinds.includes("text") && !kinds.includes("base64");
}

/**
 * Guesses whether a field is base64 or plain text. Strings such as `port` and `8080` are valid
 * base64, but they count as text because they do not decode to valid UTF-8.
 */
function classify(field: string): Look {
  if (field === "") return "unknown";
  if (/^\S{3,}=$/.test(field)) return "base64";
  const bytes = decodeBase64(field);
  if (bytes === null) return "text";
  if (decodeUtf8(bytes) !== null) return "base64";
  return /^\/?[A-Za-z\d][a-z\d/]*$/.test(field) ? "text" : "unknown";
}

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
