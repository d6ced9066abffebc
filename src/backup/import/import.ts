/**
 * Writes the keys of an export, or of the output of etcd or Consul, to a cluster. Each batch is one
 * log entry. A failed import can be run again, because writing a key again changes only its revision.
 *
 * An import reads its input more than once: it validates all of it, compares its queues with the
 * store's, and only then writes. Input that can be read only once is first copied to a spool.
 */
import { appliedState, OperatorError, type Suggestion } from "../../base/error.ts";
import { pluralize } from "../../base/plural.ts";
import { BatchWriter } from "../batch-writer.ts";
import type { Destination } from "../destination.ts";
import { isQueueKey } from "../job-keys.ts";
import { LiveKeys } from "../live-keys.ts";
import { renamedKey } from "../reserved-keys.ts";
import { unprotectedError } from "../restore/access.ts";
import { Spool } from "../spool.ts";
import { withNothingWritten } from "./errors.ts";
import {
  checkInput,
  type ImportBatch,
  ImportPass,
  type InputOptions,
  readBatches,
} from "./read-input.ts";

export { importFormats } from "./import-parser.ts";

export type ImportInput = InputOptions & {
  readonly open: () => AsyncIterable<Uint8Array>;
  /** False if `open` can be called only once, as for a pipe. */
  readonly isRepeatable: boolean;
};

export type WriteOptions = {
  readonly acceptsMissingAuth: boolean;
  readonly skipsExistingQueues: boolean;
  /** Wraps the batches, so that a signal can end the wait for the next one. */
  readonly untilInterrupted: <T>(items: AsyncIterable<T>) => AsyncIterable<T>;
  readonly onBatch: () => void;
  /** How to continue an import that has stopped partway. */
  readonly retry: Suggestion;
};

export type ImportResult = {
  readonly done: BatchWriter["done"];
  readonly leftOutKeys: number;
  readonly warnings: readonly string[];
};

/** An input that has been validated, and can be written once. */
export class Import implements Disposable {
  readonly #input: ImportInput;
  readonly #spool: Spool | null;
  readonly #checked: ImportPass;
  #writer: BatchWriter | null = null;

  private constructor(input: ImportInput, spool: Spool | null, checked: ImportPass) {
    this.#input = input;
    this.#spool = spool;
    this.#checked = checked;
  }

  /** Validates the whole input. It needs no cluster. */
  static async check(input: ImportInput): Promise<Import> {
    using resources = new DisposableStack();
    const spool = input.isRepeatable ? null : resources.use(new Spool());
    async function* readFirst(): AsyncGenerator<Uint8Array> {
      for await (const chunk of input.open()) {
        spool?.append(chunk);
        yield chunk;
      }
    }
    const checked = await checkInput(readFirst(), input);
    resources.move();
    return new Import(input, spool, checked);
  }

  /** The number of keys that are skipped because they have a lease. */
  get skippedKeys(): number {
    return this.#checked.parser.skippedKeys;
  }

  /** Describes what has been written so far. */
  get progress(): string {
    const { keys = 0, line = 0 } = this.#writer?.done ?? {};
    return `${pluralize(keys, "key")} written, up to line ${line}`;
  }

  async write(destination: Destination, options: WriteOptions): Promise<ImportResult> {
    const live = new LiveKeys(destination);
    const writer = new BatchWriter(destination, { live });
    this.#writer = writer;
    const { reserved, parser } = this.#checked;
    const renames = reserved.count > 0 && (await destination.source.reservesCachePrefix());
    if (renames) reserved.checkNames();
    const { done } = writer;
    let hasSentKeys = false;
    try {
      await this.#checkStore(destination, options);
      for await (const { puts, ...batch } of this.#readAgain(options)) {
        await writer.jumpOver({ store: parser.store, lastRevision: parser.knownRevision });
        hasSentKeys ||= puts.length > 0;
        const changes = renames ? puts.map((put) => ({ ...put, key: renamedKey(put.key) })) : puts;
        await writer.write(changes, batch);
        options.onBatch();
      }
      await writer.end();
      // An application can have created a queue since the check.
      if (!options.skipsExistingQueues) live.checkQueues();
    } catch (error) {
      await writer.settle();
      if (!(error instanceof OperatorError)) throw error;
      const { details } = error;
      if (done.keys === 0 && appliedState(details) === "no")
        throw hasSentKeys ? error : withNothingWritten(error);
      throw new OperatorError({
        ...details,
        message: `the import is incomplete: ${details.message}`,
        reason: `${details.reason}; ${this.progress}, possibly more`,
        suggestions: [options.retry, ...details.suggestions],
        applied: done.keys > 0 ? "yes" : appliedState(details),
        effect: "the keys written so far remain; writing a key again changes only its revision",
      });
    }
    const { etcd } = parser.remarks;
    const warnings = [
      ...(etcd > 0 ? ["etcd revisions and versions are not imported; the keys get new ones"] : []),
      ...writer.warnings,
      ...(renames ? [reserved.warning] : []),
    ];
    return { done, leftOutKeys: live.leftOutKeys, warnings };
  }

  #readAgain({ untilInterrupted }: WriteOptions): AsyncIterable<ImportBatch> {
    const input = this.#input;
    const spool = this.#spool;
    async function* chunks(): AsyncGenerator<Uint8Array> {
      yield* spool?.chunks() ?? input.open();
    }
    return untilInterrupted(readBatches(chunks(), new ImportPass(input)));
  }

  /** Throws if the import would expose the keys, or leave out jobs, without the user's consent. */
  async #checkStore(destination: Destination, options: WriteOptions): Promise<void> {
    const checked = this.#checked;
    const needsAuth = checked.hasAuth && !options.acceptsMissingAuth;
    if (needsAuth && !(await destination.source.hasEtcdAuth()))
      throw unprotectedError(
        "an export contains no users, and authentication is disabled here or hidden from a named key",
      );
    if (!checked.hasQueues || options.skipsExistingQueues) return;
    const live = new LiveKeys(destination, { isDryRun: true });
    const origin = { revision: checked.parser.knownRevision, isOwn: async () => false };
    for await (const { puts } of this.#readAgain(options))
      await live.sort(
        puts.filter(({ key }) => isQueueKey(key)),
        origin,
      );
    live.checkQueues();
  }

  [Symbol.dispose](): void {
    this.#spool?.[Symbol.dispose]();
  }
}
