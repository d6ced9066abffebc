/**
 * The interfaces through which the `client` commands reach a cluster. The command line, the
 * interactive prompt and the tests each have their own implementation.
 */

import type { NodeAccess } from "../../../backup/source.ts";
import type { Suggestion } from "../../../base/error.ts";
import type { NodeAddress } from "../../../client/nodes.ts";
import { explainNewStore } from "../../../client/stores/known-store.ts";
import type { WatchOptions } from "../../../client/watches/watch.ts";
import type { Client } from "../../../connection/client.ts";
import type { Connection } from "../../../connection/connection.ts";
import type { QueryStatus } from "../../../connection/node-client.ts";
import type { WatchStream } from "../../../connection/watch-stream.ts";
import type { TargetFlags } from "../../args/target.ts";
import type { Messages } from "../../output/output.ts";
import type { SignalName } from "../../signals.ts";

/** The part of `Client` that the commands use. */
export type ClusterClient = Pick<Client, "now" | "submit" | "timeOutAll" | "close"> &
  Partial<Pick<Client, "store" | "onOtherStore">>;

export type CommandConnection = {
  readonly cluster: Connection<ClusterClient>;
  /** Sends requests to individual nodes. */
  readonly nodes?: NodeAccess;
  /** Describes where the node list came from, for error messages. */
  readonly source: string;
  /** Whether the cluster was started on this machine with `cluster up`. */
  readonly isLocalCluster: boolean;
  /** True if the client has tried the default address because it found no cluster. */
  readonly isDefaultAddress?: boolean;
  /** The suggestions to show if a node that is embedded in an application does not respond. */
  readonly embeddedAdvice?: readonly Suggestion[] | null;
  readonly openWatch: (
    watch: WatchOptions,
  ) => Promise<Pick<WatchStream, "next" | "close" | "storeId">>;
  /** Returns the cluster members that the client has discovered so far. */
  readonly members?: () => readonly NodeAddress[];
  readonly interruptedBy: () => SignalName | null;
  readonly interrupted: Promise<SignalName>;
  readonly close: () => void;
};

export type ClientContext = {
  readonly connect: (flags: TargetFlags) => Promise<CommandConnection>;
  readonly queryStatus: QueryStatus;
  /**
   * Returns the cluster members known to the prompt's shared connection. Set only at the
   * interactive prompt.
   */
  readonly members?: CommandConnection["members"];
  /**
   * Opens standard input. This field is null if the interactive prompt is already using standard
   * input to read commands.
   */
  readonly stdin: (() => AsyncIterable<Uint8Array>) | null;
  /**
   * Hands over the terminal while `work` runs, so that a child process can read the keyboard and
   * receive Ctrl-C.
   */
  readonly releaseTerminal: <T>(work: () => Promise<T>) => Promise<T>;
  /** Reads the answer to a question. Set by the prompt, whose line editor owns the keyboard. */
  readonly ask?: (question: string) => Promise<string>;
  /** Whether `get` prints a newline after the value even if stdout is not a terminal. */
  readonly alwaysEndsWithNewline: boolean;
};

/**
 * Prints a warning whenever the cluster's store is replaced, for example by a restore. Long-running
 * commands call this function because they keep running with the new store.
 */
export function warnOfNewStores({ cluster }: CommandConnection, messages: Messages): void {
  cluster.onStoreReplaced(() => {
    void messages.printLine(`warning: ${explainNewStore(cluster.client.store ?? null)}`);
  });
}
