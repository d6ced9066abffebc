/** The interface between a node and the program that runs it. */
import type { Machine } from "../platform/secure-socket.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import type { Application } from "../store/machine.ts";
import type { NodeConfig } from "./config.ts";
import type { NodeClaim } from "./data-folder.ts";
import type { Logger } from "./logger.ts";

/**
 * The environment that a node runs in: the executable (process-host.ts), or a thread in an
 * application (embedded/).
 */
export type NodeHost = {
  readonly machine: Machine<UdpSocket>;
  /**
   * True if the node has the runtime's thread pool to itself. If false, other work can saturate the
   * pool.
   */
  readonly ownsThreadPool: boolean;
  /**
   * Claims the data folder for the node to serve from. Throws an `OperatorError` if this host
   * cannot use the journal.
   */
  readonly claimFolder: (config: NodeConfig, log: Logger) => Promise<NodeClaim>;
  /** Set if the node is embedded. */
  readonly application?: Application;
  /** True if the application has found a backup, which it restores if the node's store is empty. */
  readonly hasBackup?: boolean;
};
