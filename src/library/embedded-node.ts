/** What a client knows of the node that `open` has started (src/embedded.ts). */

import { followSecretFile } from "#environment";
import type { NodeAddress } from "../client/nodes.ts";
import { type ClientMachine, type ClientTarget, realMachine } from "../connection/client.ts";
import { resolveCluster } from "../connection/cluster-search.ts";
import { wellKnownKeys } from "../protocol/encryption.ts";
import type { BoatError } from "./errors.ts";
import type { BackupStatus } from "./status.ts";

/** @internal */
export type EmbeddedNode = {
  /** The node itself and the members that it was given. Hosts can be names. */
  readonly nodes: readonly NodeAddress[];
  readonly cluster: number;
  /** For the commands in the advice of errors. */
  readonly folder: string;
  readonly secretFile: string | null;
  readonly datagramBytesMax: number;
  /** A client in the node's process uses the direct route. Other clients reach a node without a port through the folder's socket. */
  readonly ways: Partial<Pick<ClientMachine, "openSocket" | "openDirectRoute">>;
  readonly warn: (message: string) => void;
  /** Whether the options or the journal name other members. */
  readonly hasPeers: boolean;
  /** Resolves if the node fails. */
  readonly failed: Promise<BoatError>;
  /** False while another opener of the folder makes the backup. */
  readonly makesBackup: () => boolean;
  /** Only with the option `backup`. */
  readonly backupStatus?: ((timeoutMs: number) => Promise<BackupStatus>) | undefined;
  /** Resolves when the node has stopped. */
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
