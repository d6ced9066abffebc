/** The messages exchanged between the application's thread and the node's thread. */
import type { OperatorErrorDetails } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import type { NodeAddress } from "../client/nodes.ts";
import type { KeptInputs } from "../platform/input-file.ts";
import type { Batch, DirectAccess } from "./direct-route.ts";
import type { Settings } from "./options.ts";
import type { NetworkSettings, Tuning } from "./sharing/folder-settings.ts";

/**
 * The task for a node's thread: the name of the function that the application called, and the
 * options of that call.
 */
export type Task = {
  readonly call: "open" | "acceptCopiedData";
  readonly settings: Settings;
  /** If true, it is not an error for another process to hold the folder's lock. */
  readonly isShared?: boolean;
  /** The location of the application's backup, if it has one. */
  readonly backup?: string | null;
  /**
   * The cluster ID, set only when this process takes over a shared node. The folder must still
   * contain that cluster's journal.
   */
  readonly cluster?: number | null;
  /**
   * The tuning options that the previous serving process used. Set only when this process takes
   * over a shared node.
   */
  readonly lastTuning?: Tuning;
  /**
   * True if the store must be checked or restored before it is used. In that case, other callers of
   * `open` wait until the node's thread receives the "admit-openers" message. If the store is
   * empty, so do the requests of all applications.
   */
  readonly awaitsRestore?: boolean;
  /** True if `restoreIfEmpty` has a backup, so that the node may start although its log was deleted. */
  readonly hasBackup?: boolean;
};

/**
 * The data passed to the node's thread. `inputs` holds content that the application's thread has
 * already read from pipes.
 */
export type WorkerData = Task & { readonly inputs?: KeptInputs };

export type Access = {
  readonly nodes: readonly NodeAddress[];
  readonly cluster: number;
  readonly hasPort: boolean;
  readonly hasPeers: boolean;
  readonly secretFile: string | null;
  readonly datagramBytesMax: number;
};

/** The options that a caller of `open` passes on to the process that runs the shared node. */
export type Opener = {
  readonly tuning: Tuning;
  readonly network: NetworkSettings;
  readonly backup: string | null;
};

/**
 * The message in which the serving process tells a client how to reach the shared node (see
 * sharing/greeting.ts). It is sent as JSON, and the two processes may run different releases.
 */
export type Welcome = {
  readonly access: Access;
  /** The options that set the serving process's address and secret. */
  readonly settings: NetworkSettings;
  /** The node's tuning options. */
  readonly tuning: Tuning;
  /**
   * The backup location if another caller of `open` is already running a backup, or null otherwise.
   */
  readonly backup: string | null;
};

/**
 * The result of opening a folder with `shared` when another caller is already running the node.
 * `access` reflects only this caller's own options, which may differ from the running node's.
 */
export type Held = {
  readonly kind: "held";
  readonly node: NodeId;
  readonly access: Omit<Access, "cluster" | "hasPeers">;
};

/** The result type of each kind of call to the node's thread. */
export type Results = {
  readonly open:
    | { readonly kind: "serving"; readonly access: Access; readonly direct: DirectAccess }
    | Held;
  readonly acceptCopiedData: boolean;
};

/**
 * An error as plain data. An error object would lose its class and fields when it is copied to
 * another thread.
 */
export type Failure =
  | { readonly kind: "operator"; readonly details: OperatorErrorDetails }
  | { readonly kind: "bug"; readonly message: string; readonly stack: string };

export type ToNode =
  | Batch
  | { readonly kind: "stop" | "admit-openers" }
  | { readonly kind: "resolved"; readonly host: string; readonly addresses: readonly string[] };

export type FromNode =
  | Batch
  | { readonly kind: "log"; readonly level: "info" | "warn"; readonly message: string }
  | { readonly kind: "ready"; readonly result: Results[keyof Results] }
  /** Asks the application's thread to look up a host name. The answer is "resolved". */
  | { readonly kind: "lookup"; readonly host: string }
  /** The final message, sent after the files, the lock and the socket have been released. */
  | { readonly kind: "stopped"; readonly failure: Failure | null };
