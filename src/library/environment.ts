/**
 * The `#environment` module for runtimes other than browsers. It gives `connect` access to files
 * and environment variables.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseAddress } from "../base/address.ts";
import { errorCode, errorMessage } from "../base/error.ts";
import { decodeTextFile } from "../base/text-file.ts";
import type { LocalCluster } from "../connection/cluster-search.ts";
import { BoatError } from "./errors.ts";

/** @internal */
export { readJournalCluster } from "../platform/journal-cluster.ts";
/** @internal */
export { findSecretFile, followSecretFile } from "../platform/secret-file.ts";

export const hasUdp: boolean = true;

export const noConnectionHint = "";

export const noSecretHint = `. Nodes with a secret do not answer a client without one.
Pass the file that \`rusty-boat cluster client-secret --secret-file CLUSTER_SECRET_FILE\` prints as secretFile, or in RUSTY_BOAT_SECRET_FILE`;

export const readVariables = (): Readonly<Record<string, string | undefined>> => process.env;

/** The fields of `cluster.json` that every release writes. */
type SavedCluster = {
  readonly cluster: string;
  readonly nodes: readonly { readonly address: string }[];
  readonly secretFile?: string | null;
};

/**
 * @internal Reads the `cluster.json` that `cluster up` writes to the data folder. Returns null if
 * the file does not exist.
 */
export function readClusterFile(dataFolder: string): LocalCluster | null {
  const path = join(dataFolder, "cluster.json");
  try {
    const saved = JSON.parse(decodeTextFile(readFileSync(path))) as SavedCluster;
    const nodes = saved.nodes.map(({ address: text }) => {
      const address = parseAddress(text);
      if (address === null) throw new Error(`"${text}" is not an address`);
      return { id: null, address, pid: null };
    });
    const clusterId = Number.parseInt(saved.cluster, 16);
    return { nodes, clusterId, secretFile: saved.secretFile ?? null };
  } catch (cause) {
    if (errorCode(cause) === "ENOENT") return null;
    const message = `cannot read ${path}: ${errorMessage(cause)}`;
    throw new BoatError(message, { code: "bad-cluster-file", applied: "no", cause });
  }
}
