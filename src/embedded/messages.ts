/** The messages between the application's thread and the node's thread. */
import type { OperatorErrorDetails } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import type { NodeAddress } from "../client/nodes.ts";
import type { KeptInputs } from "../platform/input-file.ts";
import type { Batch, DirectAccess } from "./direct-route.ts";
import type { Settings } from "./options.ts";
import type { NetworkSettings, Tuning } from "./sharing/folder-settings.ts";

/** The work of a thread: the function that the application has called, and its options. */
export type Task = {
  readonly call: "open" | "acceptCopiedData";
  readonly settings: Settings;
  /** A folder that is held is no error. */
  readonly isShared?: boolean;
  /** The target of the application's backup. */
  readonly backup?: string | null;
  /** At a take-over: the cluster whose journal the folder must still have. */
  readonly cluster?: number | null;
  /** At a take-over: the node's options under the last serving process. */
  readonly lastTuning?: Tuning;
  /** The serving process checks or restores the store first. Other openers wait for "admit-openers". */
  readonly awaitsRestore?: boolean;
};

/** `inputs`: what the application's thread has read from pipes. */
export type WorkerData = Task & { readonly inputs?: KeptInputs };

export type Access = {
  readonly nodes: readonly NodeAddress[];
  readonly cluster: number;
  readonly hasPort: boolean;
  readonly hasPeers: boolean;
  readonly secretFile: string | null;
  readonly datagramBytesMax: number;
};

/** The options that a caller of `open` has given, for the serving process. */
export type Opener = {
  readonly tuning: Tuning;
  readonly network: NetworkSettings;
  readonly backup: string | null;
};

/** What the serving process tells a guest (sharing/greeting.ts). It is JSON, and the two processes can be of different releases. */
export type Welcome = {
  readonly access: Access;
  /** The serving process's options for addresses and the secret. */
  readonly settings: NetworkSettings;
  /** Missing up to release 0.3.0. */
  readonly tuning?: Tuning;
  /** The target whose backup another opener makes. */
  readonly backup: string | null;
};

/** With `shared`: another caller runs the node. `access` follows from the options alone. */
export type Held = {
  readonly kind: "held";
  readonly node: NodeId;
  readonly access: Omit<Access, "cluster" | "hasPeers">;
};

/** The result of each call to the node's thread. */
export type Results = {
  readonly open:
    | { readonly kind: "serving"; readonly access: Access; readonly direct: DirectAccess }
    | Held;
  readonly acceptCopiedData: boolean;
};

/** An error as data, because a copy for another thread would lose its class and its fields. */
export type Failure =
  | { readonly kind: "operator"; readonly details: OperatorErrorDetails }
  | { readonly kind: "bug"; readonly message: string; readonly stack: string };

export type ToNode = Batch | { readonly kind: "stop" | "admit-openers" };

export type FromNode =
  | Batch
  | { readonly kind: "log"; readonly level: "info" | "warn"; readonly message: string }
  | { readonly kind: "ready"; readonly result: Results[keyof Results] }
  /** The last message. The files, the lock and the socket are released. */
  | { readonly kind: "stopped"; readonly failure: Failure | null };
