/**
 * Interprets the records of an import: those of our own export (export-format.ts), and those of other stores, which have base64.
 *
 *   {"key":"Y29sb3I=","create_revision":2,"mod_revision":2,"version":1,"value":"Ymx1ZQ=="}   etcdctl get -w json
 *   {"key":"color","flags":0,"value":"Ymx1ZQ=="}                                             consul kv export
 *   {"LockIndex":0,"Key":"color","Flags":0,"Value":"Ymx1ZQ==","ModifyIndex":7}               Consul's HTTP API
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

/** `response`: the object around the keys of etcd. */
export type ImportRecord = ExportLine | { readonly kind: "response" };

/** The number of records with each property that an import drops or cannot be sure about. */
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
  /** The highest revision of the saved store that the records have shown so far. */
  knownRevision = 0;
  readonly #format: ImportFormat | undefined;
  /** Whether the records outside of lists have our own format, whatever their fields are. */
  #hasOwnLines = false;

  /** Without a format, the fields of each record decide. */
  constructor(format?: ImportFormat) {
    this.#format = format;
  }

  parse({ text, list }: JsonRecord): ImportRecord {
    const fields = parseObject(text);
    if (fields === null) {
      if (text.length <= recordCharactersMax) return malformed("is not a JSON object");
      return malformed(`does not end within the limit of ${recordCharactersMax} characters`);
    }
    if (isEtcdResponse(fields)) {
      const isCountOnly = fields["kvs"] === undefined && isSet(fields["count"]);
      if (fields["more"] === true || isCountOnly) this.remarks.partialResponses += 1;
      if (isRecord(fields["header"])) this.#noteRevision(fields["header"]["revision"]);
      return { kind: "response" };
    }
    const format = this.#format ?? this.#recognise(fields, list);
    if (format === "rusty-boat") {
      const parsed = parseExportLine(text, fields);
      this.#hasOwnLines ||= parsed.kind === "first";
      if (parsed.kind === "first") this.#noteRevision(parsed.revision);
      if (parsed.kind === "key" && parsed.lease === undefined) this.#countLostExpiry(fields);
      return parsed;
    }
    this.#count(format, fields);
    return format === "etcd" ? parseEtcdKey(fields) : parseConsulKey(fields);
  }

  /** Our own format ignores unknown fields, so lines that `jq` has decoded already are valid too. The first of them decides. */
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

  /** For a key that is imported without an expiry. */
  #countLostExpiry(fields: JsonFields): void {
    const names = Object.keys(fields).filter((name) => isSet(fields[name]));
    this.remarks.leases += Number(names.includes("lease"));
    this.remarks.unknownExpiries += Number(names.some((name) => /^(p?ttl|expir)/i.test(name)));
  }

  #count(format: ForeignFormat, fields: JsonFields): void {
    const { remarks } = this;
    const has = (...names: string[]) => Number(names.some((name) => isSet(fields[name])));
    remarks[format] += 1;
    if (format === "etcd") {
      this.#noteRevision(fields["mod_revision"] ?? fields["modRevision"]);
      remarks.leases += has("lease");
      remarks.withoutValue += Number(fields["value"] === undefined);
    } else {
      remarks.flags += has("flags", "Flags");
      remarks.sessions += has("Session");
      remarks.namespaces += has("namespace", "partition", "Namespace", "Partition");
    }
  }
}

/** The conversion of an object or an array could throw: it may have a field `toString`, or any depth. */
const scalarText = (value: unknown): string =>
  typeof value === "object" && value !== null ? "" : String(value);

/** etcd's HTTP API writes its numbers as strings. */
const isSet = (value: unknown): boolean =>
  ![undefined, null, 0, "0", "", "default"].some((unset) => unset === value);

const hasOnly = (fields: JsonFields, names: readonly string[]): boolean =>
  Object.keys(fields).every((name) => names.includes(name));

/** `JsonRecords` has taken the keys out of `kvs`. Without keys, etcd leaves the field out. */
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

/** Whether a field that should be base64 is plain text, and no other one is base64. */
function isDecoded(format: ForeignFormat, { key, value }: JsonFields): boolean {
  if (typeof key !== "string" || typeof value !== "string") return false;
  const kinds = (format === "etcd" ? [key, value] : [value]).map(classify);
  return kinds.includes("text") && !kinds.includes("base64");
}

/** `port` and `8080` are valid base64 too, but not of any text. */
function classify(field: string): "base64" | "text" | "unknown" {
  if (field === "") return "unknown";
  if (/^\S{3,}=$/.test(field)) return "base64";
  const bytes = decodeBase64(field);
  if (bytes === null) return "text";
  if (decodeUtf8(bytes) !== null) return "base64";
  return /^\/?[A-Za-z\d][a-z\d/]*$/.test(field) ? "text" : "unknown";
}

/** etcd leaves out an empty value. */
function parseEtcdKey(fields: JsonFields): ExportLine {
  const key = decodeBase64(fields["key"]);
  const value = decodeBase64(fields["value"] ?? "");
  if (key === null) return notBase64('is a record of etcd, but its "key" is not base64');
  if (value === null) return notBase64('is a record of etcd, but its "value" is not base64');
  return { kind: "key", key: toBinaryString(key), value };
}

function parseConsulKey(fields: JsonFields): ExportLine {
  const key = bytesFromJson(fields["key"] ?? fields["Key"]);
  const value = decodeBase64(fields["value"] ?? fields["Value"] ?? "");
  if (key === null) return malformed('is a record of Consul, but has no "key" that is a string');
  if (value === null) return notBase64('is a record of Consul, but its "value" is not base64');
  return { kind: "key", key: toBinaryString(key), value };
}
