/** The client's view of the embedded node that `open` started (see src/embedded.ts). */

import { followSecretFile } from "#environment";
import type { NodeAddress } from "../client/nodes.ts";
import { type ClientMachine, type ClientTarget, realMachine } from "../connection/client.ts";
import { resolveCluster } from "../connection/cluster-search.ts";
import { wellKnownKeys } from "../protocol/encryption.ts";
import type { BoatError } from "./errors.ts";
import type { BackupStatus } from "./status.ts";

/** @internal */
export type EmbeddedNode = {
  /**
   * The addresses of the node itself and of its configured peers. Host names are not resolved yet.
   */
  readonly nodes: readonly NodeAddress[];
  readonly cluster: number;
  /** The node's data folder. Error messages include it in the CLI commands that they suggest. */
  readonly folder: string;
  readonly secretFile: string | null;
  readonly datagramBytesMax: number;
  /**
   * The transports for reaching the node. A client in the same process as the node uses
   * `openDirectRoute`. If the node does not listen on a port, clients in other processes use
   * `openSocket` to connect to a socket in the node's data folder.
   */
  readonly ways: Partial<Pick<ClientMachine, "openSocket" | "openDirectRoute">>;
  readonly warn: (message: string) => void;
  /** True if the options or the node's journal list other cluster members. */
  readonly hasPeers: boolean;
  /** Resolves with the error if the node fails. */
  readonly failed: Promise<BoatError>;
  /**
   * Returns whether this client is responsible for the backup. If several clients share a data
   * folder and a backup location, only one of those clients runs the backup.
   */
  readonly makesBackup: () => boolean;
  /** Fetches the status of the backup. Present only if the `backup` option is set. */
  readonly backupStatus?: ((timeoutMs: number) => Promise<BackupStatus>) | undefined;
  /** Cuts short the final backup that `stop` waits for. Present only if `backup` is set. */
  readonly abandonBackup?: (() => void) | undefined;
  /** Stops the node and resolves once it has stopped. */
  readonly stop: () => Promise<void>;
};

/** @internal */
export async function targetOfEmbedded(node: EmbeddedNode): Promise<ClientTarget> {
  const { secretFile, datagramBytesMax, ways } = node;
  const keys = secretFile === null ? wellKnownKeys : followSecretFile(secretFile);
  const nodes = node.nodes.map((address) => ({ ...address, pid: null }));
  const target = await resolveCluster({ nodes, gateways: [], clusterId: node.cluster, keys });
  return { ...target, datagramBytesMax, machine: { ...realMachine, ...ways } };
}
