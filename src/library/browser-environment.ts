/**
 * The browser implementation of `#environment`. Browsers have no files or environment variables.
 */
import { BoatError } from "./errors.ts";

export const hasUdp = false;

/**
 * Appended to connection errors, because browsers do not tell scripts why a WebSocket was rejected.
 */
export const noConnectionHint =
  ". If the server is running, check that its --http-origin includes this site, and that the store has a secret";

export const noSecretHint = `. Nodes with a secret do not answer a client without one.
Pass the text that \`rusty-boat cluster client-secret --secret-file CLUSTER_SECRET_FILE\` prints as the secret option`;

export const readVariables = (): Record<string, string> => ({});

export const readClusterFile = (): null => null;

export const readJournalCluster = (): null => null;

export const findSecretFile = (): null => null;

export function followSecretFile(): never {
  throw new BoatError(
    "a browser cannot read secretFile; pass the file's contents as the secret option",
    {
      code: "secret-unreadable",
      applied: "no",
    },
  );
}
