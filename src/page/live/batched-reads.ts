/**
 * Combines the reads that the views start at the same time into one request. A list of queues needs
 * hundreds of reads, and a browser sends only six HTTP requests to a server at a time.
 */
import { readBatchLimits } from "../../gateway/read-batch.ts";
import { untilAborted } from "../../library/abort.ts";
import { BoatError, hasCode } from "../../library/errors.ts";
import type { Operation, Reply } from "../../operations/command.ts";
import { operationSchema } from "../../operations/encoding.ts";

/** Resolves with the replies to the first reads, at least one (see gateway/read-batch.ts). */
type SendBatch = (reads: readonly Operation[], signal: AbortSignal) => Promise<readonly Reply[]>;

type PendingRead = {
  readonly operation: Operation;
  readonly signal: AbortSignal;
  readonly resolve: (reply: Reply) => void;
  readonly reject: (error: unknown) => void;
};

export class BatchedReads {
  readonly #sendBatch: SendBatch;
  readonly #unsent: PendingRead[] = [];

  constructor(sendBatch: SendBatch) {
    this.#sendBatch = sendBatch;
  }

  read(operation: Operation, signal: AbortSignal): Promise<Reply> {
    const reply = new Promise<Reply>((resolve, reject) => {
      if (this.#unsent.length === 0) setTimeout(() => this.#send(this.#unsent.splice(0)));
      this.#unsent.push({ operation, signal, resolve, reject });
    });
    const failure = { code: "unreachable", applied: "no" } as const;
    return untilAborted(
      reply,
      signal,
      () => new BoatError("the server is not responding", failure),
    );
  }

  async #send(reads: readonly PendingRead[]): Promise<void> {
    let rest = reads;
    for (;;) {
      rest = rest.filter(({ signal }) => !signal.aborted);
      if (rest.length === 0) return;
      rest = rest.slice(await this.#settle(firstBatchOf(rest)));
    }
  }

  /** Sends a batch, and returns how many of its reads have got a result. */
  async #settle(batch: readonly PendingRead[]): Promise<number> {
    const operations = batch.map(({ operation }) => operation);
    try {
      const replies = await this.#sendBatch(operations, whenAllAborted(batch));
      for (const [at, reply] of replies.entries()) batch[at]?.resolve(reply);
      return replies.length;
    } catch (error) {
      // A refusal concerns only the first read.
      const isRefused = hasCode(error, "not-permitted") || hasCode(error, "level-too-low");
      const failed = isRefused ? batch.slice(0, 1) : batch;
      for (const { reject } of failed) reject(error);
      return failed.length;
    }
  }
}

function firstBatchOf(reads: readonly PendingRead[]): readonly PendingRead[] {
  const batch: PendingRead[] = [];
  let bytes = 0;
  for (const read of reads) {
    if (batch.length === readBatchLimits.readsMax || bytes >= readBatchLimits.bytesMax) break;
    batch.push(read);
    bytes += operationSchema.encode(read.operation).length;
  }
  return batch;
}

/** A request that no read is waiting for must not occupy one of the browser's connections. */
function whenAllAborted(batch: readonly PendingRead[]): AbortSignal {
  const controller = new AbortController();
  const onAbort = (): void => {
    if (batch.every(({ signal }) => signal.aborted)) controller.abort();
  };
  for (const { signal } of batch) signal.addEventListener("abort", onAbort, { once: true });
  return controller.signal;
}
