/** The cluster that an import or a restore writes to. */

import { exitCodes, OperatorError } from "../base/error.ts";
import { classifyReply, type Failure } from "../client/failure.ts";
import type { Connection } from "../connection/connection.ts";
import { type Page, readPages } from "../connection/pages.ts";
import { requestResult } from "../connection/request-result.ts";
import type { ListOperation, Operation, Reply } from "../operations/command.ts";
import { restoringCaller } from "../operations/identity.ts";
import type { ResultOf } from "../operations/results.ts";
import { skippingEntries } from "./cache-entries.ts";
import { BackupSource, type NodeAccess } from "./source.ts";

type Sent = {
  readonly operation: Operation;
  readonly onBehalfOf?: string;
};

export type DestinationOptions = {
  readonly connection: Connection;
  /**
   * Direct access to the nodes, used to read their status. If omitted, the quota and the cluster
   * secret are not checked in advance.
   */
  readonly nodes?: NodeAccess | undefined;
  /** Timeout for each request. Defaults to 5 s. */
  readonly timeoutMs?: number;
  /** Returns the wall-clock time. Defaults to `Date.now`. */
  readonly unixMs?: () => number;
  /** Called regularly. Throw from it to cancel the import or restore. */
  readonly throwIfAborted?: () => void;
  /**
   * Hooks that let the CLI supply its own error messages. `send` must throw if no reply arrives.
   */
  readonly wording?: {
    send(request: Sent, timeoutMs: number): Promise<Reply>;
    errorOf(operation: Operation, reply: Reply): Error;
  };
};

export class Destination {
  /** The name of the operation as it appears in messages, such as "the import". */
  readonly name: string;
  readonly connection: Connection;
  readonly source: BackupSource;
  readonly unixMs: () => number;
  readonly throwIfAborted: () => void;
  /**
   * If true, requests are flagged as part of a restore. Only such requests can access the store
   * while a restore is in progress.
   */
  isRestoring = false;
  readonly #options: DestinationOptions;

  constructor(name: string, options: DestinationOptions) {
    const {
      connection,
      nodes,
      unixMs = () => Date.now(),
      throwIfAborted = () => undefined,
    } = options;
    this.name = name;
    this.connection = connection;
    this.unixMs = unixMs;
    this.throwIfAborted = throwIfAborted;
    this.#options = options;
    const read = (operation: Operation) => this.send(operation);
    this.source = new BackupSource({
      read,
      nodes,
      unixMs,
      throwIfAborted,
      timeoutMs: options.timeoutMs,
    });
  }

  /**
   * Sends an operation and returns the store's reply. Throws if no reply arrives. `timeouts` is a
   * multiplier for the request timeout.
   */
  async send(operation: Operation, timeouts = 1): Promise<Reply> {
    const { wording, timeoutMs = 5000 } = this.#options;
    const request = this.isRestoring ? { operation, onBehalfOf: restoringCaller } : { operation };
    if (wording !== undefined) return wording.send(request, timeouts * timeoutMs);
    this.throwIfAborted();
    const outcome = await this.connection.send(request, timeouts * timeoutMs);
    if (outcome.kind === "committed") return outcome.reply;
    throw this.#failureError(outcome.failure);
  }

  /** Sends an operation and returns its result. Throws if the store declines it. */
  expect<Expected extends Operation>(operation: Expected): Promise<ResultOf<Expected>> {
    const send = (sent: Operation) => this.send(sent);
    return requestResult(send, operation, (reply) => {
      throw this.errorOf(operation, reply);
    });
  }

  /** Lists the current keys, without the entries of caches. */
  listData(first: ListOperation, keysMax?: number): AsyncGenerator<Page, void> {
    const read = skippingEntries((page) => this.expect(page), this.source.hasCaches);
    return readPages(read, first, { keysMax, isLatest: true });
  }

  /** Creates the error to throw when an operation gets an unexpected reply. */
  errorOf(operation: Operation, reply: Reply): Error {
    return (
      this.#options.wording?.errorOf(operation, reply) ??
      this.#failureError({ ...classifyReply(reply, operation), exitCode: exitCodes.negative })
    );
  }

  #failureError({ commandLine: code, exitCode, reason, advice }: Failure): OperatorError {
    const suggestions = [advice ?? { command: "cluster status" }];
    return new OperatorError({
      code,
      message: `${this.name} has failed`,
      reason,
      suggestions,
      exitCode,
    });
  }
}
