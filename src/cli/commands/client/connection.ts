/** What the `client` commands need to reach a cluster. The command line, the prompt and the tests each provide it. */

import type { NodeAccess } from "../../../backup/source.ts";
import type { Suggestion } from "../../../base/error.ts";
import { explainNewStore } from "../../../client/known-store.ts";
import type { NodeAddress } from "../../../client/nodes.ts";
import type { WatchOptions } from "../../../client/watches/watch.ts";
import type { Client } from "../../../connection/client.ts";
import type { Connection } from "../../../connection/connection.ts";
import type { QueryStatus } from "../../../connection/node-client.ts";
import type { WatchStream } from "../../../connection/watch-stream.ts";
import type { TargetFlags } from "../../args/target.ts";
import type { Messages } from "../../output/output.ts";
import type { SignalName } from "../../signals.ts";

/** The part of `Client` that the commands use. */
export type ClusterClient = Pick<Client, "now" | "submit" | "levelMax" | "timeOutAll" | "close"> &
  Partial<Pick<Client, "store">>;

export type CommandConnection = {
  readonly cluster: Connection<ClusterClient>;
  /** For requests to single nodes. */
  readonly nodes?: NodeAccess;
  /** Where the list of nodes comes from, for error messages. */
  readonly source: string;
  /** Whether the cluster was started on this machine with `cluster up`. */
  readonly isLocalCluster: boolean;
  /** What to do if the node of an application does not respond. */
  readonly embeddedAdvice?: readonly Suggestion[] | null;
  readonly openWatch: (
    watch: WatchOptions,
  ) => Promise<Pick<WatchStream, "next" | "close" | "storeId">>;
  /** The members that the client has learned. */
  readonly members?: () => readonly NodeAddress[];
  readonly interruptedBy: () => SignalName | null;
  readonly interrupted: Promise<SignalName>;
  readonly close: () => void;
};

export type ClientContext = {
  readonly connect: (flags: TargetFlags) => Promise<CommandConnection>;
  readonly queryStatus: QueryStatus;
  /** At the prompt: the members of the connection that all lines share. */
  readonly members?: CommandConnection["members"];
  /** null if commands are read from standard input. */
  readonly stdin: (() => AsyncIterable<Uint8Array>) | null;
  /** Runs `work` while a child process may read the keyboard and receives Ctrl-C. */
  readonly releaseTerminal: <T>(work: () => Promise<T>) => Promise<T>;
  /** Whether `get` prints a newline after the value even if stdout is not a terminal. */
  readonly alwaysEndsWithNewline: boolean;
};

/** For a command that goes on when another store takes over. */
export function warnOfNewStores({ cluster }: CommandConnection, messages: Messages): void {
  cluster.onStoreReplaced(() => {
    void messages.printLine(`warning: ${explainNewStore(cluster.client.store ?? null)}`);
  });
}
