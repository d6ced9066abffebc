/**
 * Simulates an operator who runs backups, restores and imports, using the production code.
 *
 * A continuous backup writes small files to an in-memory target that is slow and sometimes
 * unavailable. Any state read back from it must match a state in the log.
 *
 * Imports of earlier exports and prefix restores run concurrently with the applications. The checks
 * in model.ts and holders.ts detect whether they interfere.
 */
import { Backup } from "../../../src/backup/backup.ts";
import { DamagedBackupError } from "../../../src/backup/backup-file.ts";
import { BatchWriter } from "../../../src/backup/batch-writer.ts";
import type { KeyChange } from "../../../src/backup/batches.ts";
import { Destination, type DestinationOptions } from "../../../src/backup/destination.ts";
import { LiveKeys } from "../../../src/backup/live-keys.ts";
import { loadBackup } from "../../../src/backup/load.ts";
import { restoreBackup } from "../../../src/backup/restore/restore.ts";
import type { RestorePoint } from "../../../src/backup/restore-point.ts";
import type { BackupTarget } from "../../../src/backup/target.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { revision } from "../../../src/base/ids.ts";
import { Client } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { listAllKeys, noLease } from "../../../src/operations/command.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { memoryTarget } from "./memory-target.ts";
import { check } from "./model.ts";
import { Process } from "./process.ts";
import type { Run } from "./run.ts";

const limits = { storeMs: 100, fileBytes: 3000, partsMax: 3, retryMs: 200, changeBytesMin: 20_000 };
const prefixes = ["queue/", "lock/", "elect/", "semaphore/", "rate-limit/", "app/notes/"];

export class Operator {
  readonly #run: Run;
  readonly #process: Process;
  readonly #target: BackupTarget;
  readonly #files = new Map<string, Uint8Array>();
  #client: Client | null = null;
  #options!: DestinationOptions;
  /** True until the keys of a lost store have been restored. */
  isRestoring = false;
  #exported: readonly KeyChange[] = [];

  constructor(run: Run) {
    this.#run = run;
    this.#process = new Process(run);
    const { random } = this.#process;
    const reach = async (): Promise<void> => {
      await this.#process.sleep(random.below(10));
      if (random.below(50) === 0) throw new Error("the target is down");
    };
    this.#target = memoryTarget(this.#files, reach);
    this.#process.spawn(() => this.#start());
  }

  kill(): void {
    this.#process.kill(() => this.#client?.close());
  }

  async #start(): Promise<void> {
    const process = this.#process;
    const { site } = this.#run;
    const { unixMs } = process.machine;
    const client = await Client.open(process.target);
    this.#client = client;
    const throwIfAborted = (): void => {
      if (this.#run.isFinishing || site.installations.length > 1) throw ended;
    };
    this.#options = { connection: new Connection(client), nodes: client, unixMs, throwIfAborted };
    process.guard(attempt(this.#backup().follow()));
    while (!this.#run.isFinishing && site.installations.length === 1) {
      const tasks = [() => this.#load(), () => this.#import(), () => this.#restorePrefix()];
      await attempt(pick(process.random, tasks)());
      await process.sleep(process.random.below(600));
    }
  }

  #backup(options = this.#options): Backup {
    const { clock, unixMs } = this.#process.machine;
    const { source } = new Destination("the backup", options);
    const report = (): void => undefined;
    return new Backup({
      source,
      target: this.#target,
      keepMs: 3000,
      report,
      clock,
      unixMs,
      limits,
    });
  }

  /**
   * Restores a lost store into the new installation, which is a second cluster with the same ID. It
   * first attempts a backup to the target that holds the lost store's files. It then restores those
   * files, with interruptions, overwriting whatever the applications have written in the meantime.
   */
  recover(store: number): void {
    const process = this.#process;
    const { random } = process;
    this.isRestoring = true;
    process.spawn(async () => {
      const client = await Client.open(process.target);
      const options = {
        connection: new Connection(client),
        nodes: client,
        unixMs: process.machine.unixMs,
      };
      const refusal = await this.#backup(options)
        .once()
        .catch((error) => error);
      if (refusal?.details?.code === "backup-of-other-store") this.#run.count("refusedBackups");
      const target = this.#target.with({ store });
      const isMarked = (): boolean => this.#run.site.world.model.identity.restoreMark !== null;
      for (let stops = 1 + random.below(3); this.isRestoring && !process.isDead; stops--) {
        let checksLeft = stops > 0 ? random.below(20) : Number.POSITIVE_INFINITY;
        const throwIfAborted = (): void => {
          if (isMarked() && checksLeft-- <= 0) throw ended;
        };
        const how = { target, random, throwIfAborted, overwrites: true, batchKeysMax: 2 };
        const restored = restoreBackup({ ...options, ...how }).then(() => {
          this.isRestoring = false;
          this.#run.count("restores");
        });
        await attempt(restored);
        if (isMarked()) this.#run.count("interruptedRestores");
        await process.sleep(20);
      }
      client.close();
    });
  }

  /** Whether the target contains a full backup that can be restored. */
  get hasFullCopy(): boolean {
    return [...this.#files.keys()].some((name) => name.endsWith(".full"));
  }

  async #load(): Promise<void> {
    const { random } = this.#process;
    const spans = (await this.#target.list()).spans();
    if (spans.length === 0) return;
    const { from, to } = pick(random, spans);
    const at = revision(pick(random, [from, to, Math.max(from, to - random.below(50))]));
    const moment = pick<RestorePoint>(random, [
      { kind: "latest" },
      { kind: "revision", revision: at },
    ]);
    using copy = (await loadBackup(this.#target, { moment, prefix: "" })).copy;
    const found = [...copy.pages()]
      .flat()
      .map(({ key, value, lease }) => `${key}=${Buffer.from(value!)} ${lease !== noLease}`);
    const expected = this.#run.site.installations[0]!.model.keysAt(copy.revision);
    const [wrong] = new Set(found).symmetricDifference(new Set(expected));
    check(wrong === undefined, `the backup of revision ${copy.revision} differs in ${wrong}`);
    this.#run.count("backupsRead");
  }

  /**
   * Imports the previous export, then takes a new one. Exports omit the keys that the model relies
   * on.
   */
  async #import(): Promise<void> {
    const destination = new Destination("the import", this.#options);
    const live = new LiveKeys(destination);
    const writer = new BatchWriter(destination, { live });
    const { cluster } = this.#process.target;
    for (let at = 0; at < this.#exported.length; at += 8)
      await writer.write(this.#exported.slice(at, at + 8), { cluster });
    await writer.end();
    if (live.leftOutKeys > 0) this.#run.count("importsBesideLiveKeys");
    using copy = await destination.source.copy({ ...listAllKeys, includeValues: true });
    this.#exported = [...copy.pages()]
      .flat()
      .filter(({ key }) => prefixes.some((prefix) => key.startsWith(prefix)))
      .map(({ key, value, lease: id }) => ({
        ...{ key, value: value!.slice() },
        lease: id === noLease ? undefined : { id, ttlMs: copy.ttlOf(id) },
      }));
  }

  async #restorePrefix(): Promise<void> {
    const { random } = this.#process;
    const prefix = pick(random, prefixes);
    await restoreBackup({
      ...this.#options,
      target: this.#target,
      prefix,
      skipsExistingQueues: true,
      random,
      batchKeysMax: 2,
    });
    this.#run.count("prefixesRestored");
  }
}

const ended = new Error("the run has ended");

/**
 * Runs a command and ignores operator errors, which are expected under faults. A damaged backup is
 * still a failure, because no fault damages it.
 */
const attempt = (command: Promise<unknown>): Promise<unknown> =>
  command.catch((error) => {
    if (error === ended) return;
    if (!(error instanceof OperatorError) || error instanceof DamagedBackupError) throw error;
  });
