/** Replaces what may differ between two clusters in the output of `etcdctl`: ids, times, sizes, terms and addresses. */

/** Fields of JSON and of `-w fields` that describe the cluster and not its keys. */
const clusterFields =
  /^(cluster_?id|member_?id|raft_?term|raft(Applied)?Index|took|ts|peer|target|caller|ttl|db_?size.*|hash)$/i;

const base64Fields = /^(key|value)$/;
const idFields = /^(id|lease|leader|memberID)$/i;

/** Ids in text: hexadecimal, where only an id can stand, or as long as those of etcd. */
const hexIds =
  /(?<=\b(?:lease |mutex\/|election\/))[0-9a-f]+\b|^[0-9a-f]+(?=, started)|\b[0-9a-f]{12,16}\b/g;

type Json = { readonly [field: string]: unknown };

/** Gives names to ids in the order of their appearance, so that equal outputs have equal relations between ids. */
export class OutputNormalizer {
  readonly #names = new Map<bigint, string>();
  readonly #address: string;

  constructor(address: string) {
    this.#address = address;
  }

  normalize(output: string): string {
    const lines = output.replaceAll(this.#address, "ADDRESS").trimEnd().split("\n");
    return lines
      .map((line) =>
        /^(\{.*\}|\[.*\])$/.test(line) ? this.#normalizeJson(line) : this.#normalizeText(line),
      )
      .join("\n");
  }

  #normalizeText(line: string): string {
    const [, field = "", value = ""] = /^"(\w+)" : (.*)/.exec(line) ?? [];
    if (clusterFields.test(field)) return `"${field}" : …`;
    if (idFields.test(field)) return `"${field}" : ${this.#name(value)}`;
    return this.#replace(line);
  }

  #replace(text: string): string {
    return text
      .replaceAll(/\b127\.0\.0\.1:\d+/g, "OTHER")
      .replaceAll(/\b\d+(\.\d+)?(µs|ms|s)\b/g, "TIME")
      .replaceAll(/\b\d+(\.\d+)? ([kMG]?B)\b/g, "SIZE")
      .replaceAll(hexIds, (id) => this.#name(`0x${id}`));
  }

  #normalizeJson(line: string): string {
    // Without quotes, integers above 2^53 would be rounded.
    const quoted = line.replaceAll(/(?<=[:[])-?\d{16,20}\b/g, '"$&"');
    const value = JSON.parse(quoted, (field, part: unknown) => {
      if (clusterFields.test(field)) return undefined;
      if (typeof part === "object") return part;
      if (idFields.test(field)) return this.#name(`${part}`);
      if (typeof part !== "string") return part;
      const text = base64Fields.test(field) ? Buffer.from(part, "base64").toString("latin1") : part;
      return this.#replace(text);
    }) as Json;
    // Up to version 3.5, etcd repeated the message of an error, and some clients still read that field.
    if (value["error"] !== undefined && value["error"] === value["message"])
      return JSON.stringify({ ...value, error: undefined });
    // A server may send the events of a watch together or one by one.
    const events = value["Events"];
    if (!Array.isArray(events)) return JSON.stringify(value);
    return events.map((event) => JSON.stringify(event)).join("\n");
  }

  /** The id is decimal, or hexadecimal with 0x. */
  #name(id: string): string {
    const number = BigInt(id);
    if (number === 0n) return id;
    const name = this.#names.get(number) ?? `ID${this.#names.size + 1}`;
    this.#names.set(number, name);
    return name;
  }
}
