/** What `connect` reads from files and environment variables. In the build for browsers, browser-environment.ts replaces this file. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { errorCode } from "../base/error.ts";
import { findSecretFile, followSecretFile } from "../platform/secret-file.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { BoatError } from "./errors.ts";

export const hasUdp: boolean = true;

export const noConnectionHint = "";

export const noSecretHint = `. Nodes with a secret do not answer a client without one.
Pass the file that \`rusty-boat cluster client-secret\` prints as secretFile, or in RUSTY_BOAT_SECRET_FILE`;

export const readNodesVariable = (): string | undefined => process.env["RUSTY_BOAT_URL"];

export type ClusterFile = {
  readonly cluster: string;
  readonly nodes: readonly { readonly address: string }[];
  readonly secretFile: string | null;
};

/** The file that `cluster up` writes; null: there is none. */
export function readClusterFile(): ClusterFile | null {
  try {
    return JSON.parse(readFileSync(join("data", "cluster.json"), "utf8")) as ClusterFile;
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw new BoatError("cannot read data/cluster.json", {
      code: "bad-cluster-file",
      applied: "no",
      cause: error,
    });
  }
}

/** @internal Returns null if there is no secret file. */
export function readKeys(
  secretFile: string | undefined,
  file: ClusterFile | null,
): RoleKeys | null {
  const path =
    secretFile ??
    process.env["RUSTY_BOAT_SECRET_FILE"] ??
    file?.secretFile ??
    findSecretFile("data");
  return path === null ? null : followSecretFile(path);
}
