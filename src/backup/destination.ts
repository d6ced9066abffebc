/** The cluster that an import or a restore writes. */
import { exitCodes, OperatorError } from "../base/error.ts";
import { classifyReply, type Failure } from "../client/failure.ts";
import type { Connection } from "../connection/connection.ts";
import type { Operation, Reply } from "../store/operations/command.ts";
import { restoringCaller } from "../store/operations/identity.ts";
import { BackupSource, type NodeAccess } from "./source.ts";

type Sent = { readonly operation: Operation; readonly onBehalfOf?: string };

export type DestinationOptions = {
  readonly connection: Connection;
  /** For the status of the nodes. Without it, the quota and the secret are not checked in advance. */
  readonly nodes?: NodeAccess | undefined;
  /** For one request. Default: 5 s. */
  readonly timeoutMs?: number;
  /** Default: `Date.now`. */
  readonly unixMs?: () => number;
  /** May throw to end the work. */
  readonly throwIfAborted?: () => void;
  /** Lets the command line word the errors. `send` throws if there is no reply. */
  readonly wording?: {
    send(request: Sent, timeoutMs: number): Promise<Reply>;
    errorOf(operation: Operation, reply: Reply): Error;
  };
};

export class Destination {
  /** For messages: "the import". */
  readonly name: string;
  readonly connection: Connection;
  readonly source: BackupSource;
  readonly unixMs: () => number;
  readonly throwIfAborted: () => void;
  /** Set it to reach the keys of a store that has the mark of a restore. */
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

  /** Throws if there is no reply. `timeouts`: the multiple of the usual timeout that the request may take. */
  async send(operation: Operation, timeouts = 1): Promise<Reply> {
    const { wording, timeoutMs = 5000 } = this.#options;
    const request = this.isRestoring ? { operation, onBehalfOf: restoringCaller } : { operation };
    if (wording !== undefined) return wording.send(request, timeouts * timeoutMs);
    this.throwIfAborted();
    const outcome = await this.connection.send(request, timeouts * timeoutMs);
    if (outcome.kind === "committed") return outcome.reply;
    throw this.#failureError(outcome.failure);
  }

  async expect<Kind extends Reply["kind"]>(
    operation: Operation,
    kind: Kind,
  ): Promise<Extract<Reply, { kind: Kind }>> {
    const reply = await this.send(operation);
    if (reply.kind !== kind) throw this.errorOf(operation, reply);
    return reply as Extract<Reply, { kind: Kind }>;
  }

  /** The error for a reply that the caller cannot use. */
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
