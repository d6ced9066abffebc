/**
 * Normalizes `etcdctl` output by masking everything that may legitimately differ between two
 * clusters: IDs, times, sizes, terms and addresses.
 */

/**
 * Matches the fields in JSON and `-w fields` output that describe the cluster rather than its keys.
 */
const clusterFields =
  /^(cluster_?id|member_?id|raft_?term|raft(Applied)?Index|took|ts|peer|target|caller|ttl|db_?size.*|hash)$/i;

const base64Fields = /^(key|value)$/;
const idFields = /^(id|lease|leader|memberID)$/i;

/**
 * Matches hexadecimal IDs in plain text, either by their context or by being as long as etcd's IDs.
 */
const hexIds =
  /(?<=\b(?:lease |mutex\/|election\/))[0-9a-f]+\b|^[0-9a-f]+(?=, started)|\b[0-9a-f]{12,16}\b/g;

type Json = { readonly [field: string]: unknown };

/**
 * Normalizes one server's output. IDs are replaced with names in order of first appearance, so two
 * outputs match only if they reuse IDs in the same places.
 */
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
    // Quote large integers, because `JSON.parse` would round values above 2^53.
    const quoted = line.replaceAll(/(?<=[:[])-?\d{16,20}\b/g, '"$&"');
    const value = JSON.parse(quoted, (field, part: unknown) => {
      if (clusterFields.test(field)) return undefined;
      if (typeof part === "object") return part;
      if (idFields.test(field)) return this.#name(`${part}`);
      if (typeof part !== "string") return part;
      const text = base64Fields.test(field) ? Buffer.from(part, "base64").toString("latin1") : part;
      return this.#replace(text);
    }) as Json;
    // Ignore the `error` field. etcd 3.5 and earlier duplicated the error message there, and some
    // clients still read it.
    if (value["error"] !== undefined && value["error"] === value["message"])
      return JSON.stringify({ ...value, error: undefined });
    // Put each watch event on its own line, because servers may batch events differently.
    const events = value["Events"];
    if (!Array.isArray(events)) return JSON.stringify(value);
    return events.map((event) => JSON.stringify(event)).join("\n");
  }

  /**
   * Returns the placeholder name for an ID, which is either decimal or hexadecimal with a 0x
   * prefix.
   */
  #name(id: string): string {
    const number = BigInt(id);
    if (number === 0n) return id;
    const name = this.#names.get(number) ?? `ID${this.#names.size + 1}`;
    this.#names.set(number, name);
    return name;
  }
}
