/**
 * Writes a backup: full copies, and with `follow` every change. Three loops run side by side, so that a slow one does not hold up
 * the others: one fetches changes, one stores them, and one writes full copies and removes files. All that a restart needs is in
 * the names and the content of the files.
 */

import { must } from "../base/assert.ts";
import { bytesEqual } from "../base/bytes.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { formatClusterId, nextRevision, noRevision, type Revision } from "../base/ids.ts";
import {
  getOperation,
  type KeyVersion,
  listAllKeys,
  noLease,
} from "../store/operations/command.ts";
import { changePageSchema } from "../store/watches/change-pages.ts";
import type { PageTimes } from "./backup-file.ts";
import {
  backupFileName,
  DamagedBackupError,
  type EncodedPage,
  encodeBackupFile,
} from "./backup-file.ts";
import type { BackupFile, Catalog } from "./catalog.ts";
import type { BackupSource } from "./source.ts";
import type { BackupTarget } from "./target.ts";

export const backupLimits = {
  /** Interval at which the revision of the store is read. It is the precision of the times in a backup. */
  pollMs: 100,
  /** Changes are stored at this interval, or when they fill a file. */
  storeMs: 1000,
  fileBytes: 8 << 20,
  /** Smaller files are merged when there are this many, or when they fill a file together. */
  partsMax: 256,
  /** Changes that wait for the target. Further ones wait in the history of the nodes. */
  queueBytesMax: 64 << 20,
  retryMs: 1000,
  /** Interval at which the nodes are told what is stored. */
  reportMs: 2000,
  checkMs: 60_000,
  /** A new full copy is due if the store has changed and the last one has this age, */
  fullMs: 24 * 60 * 60 * 1000,
  /** or if the changes since then are larger than it, and than this. */
  changeBytesMin: 64 << 20,
} as const;

type Work = "changes" | "store" | "full";

export type BackupEvent =
  | {
      readonly kind: "full";
      readonly path: string;
      readonly revision: Revision;
      readonly keys: number;
      readonly bytes: number;
    }
  | { readonly kind: "following"; readonly from: Revision }
  /** These revisions cannot be restored. */
  | { readonly kind: "gap"; readonly from: Revision; readonly to: Revision }
  | { readonly kind: "removed"; readonly files: number }
  /** The work is tried again. Only the first of several failures in a row is reported. */
  | { readonly kind: "failed"; readonly error: OperatorError }
  | { readonly kind: "recovered"; readonly work: Work };

export type BackupStatus = {
  /** Age of the latest moment that the backup can restore. Infinite while it can restore none. */
  readonly lagMs: number;
  /** The last revision in the target. */
  readonly revision: Revision;
  readonly lastFullMs: number;
  readonly fullCopies: number;
  readonly gaps: number;
  readonly failures: number;
};

type BackupOptions = {
  readonly source: BackupSource;
  readonly target: BackupTarget;
  /** null: no file is removed because of its age. */
  readonly keepMs: number | null;
  readonly report: (event: BackupEvent) => void;
  /** Bytes of a full copy that are written so far. */
  readonly onWritten?: (bytes: number, totalBytes: number) => void;
  readonly limits?: Partial<Record<keyof typeof backupLimits, number>>;
};

/** Whole revisions. A large one has several parts. */
type QueuedPage = PageTimes & {
  readonly from: Revision;
  readonly to: Revision;
  readonly parts: readonly Uint8Array[];
};

/** The cluster does not have the store that the backup is of. A retry does not help. */
class OtherStoreError extends OperatorError {
  constructor({ location }: BackupTarget, reason: string) {
    super({
      code: "backup-of-other-store",
      message: `${location} has the backup of another store`,
      reason,
      suggestions: [
        "use an empty folder or prefix for this cluster",
        {
          purpose: "if the cluster has lost its keys",
          command: "cluster restore",
          args: [location],
        },
      ],
      exitCode: exitCodes.negative,
      effect: "nothing of this store was added to the backup",
    });
  }
}

export class Backup {
  readonly #options: BackupOptions;
  readonly #limits: Record<keyof typeof backupLimits, number>;
  #cluster = 0;
  /** The last revision that is fetched, and the last one in a file of changes. */
  #fetched = noRevision;
  #stored = noRevision;
  /** All changes before this time are fetched. */
  #fetchedAtMs = Date.now();
  #queue: QueuedPage[] = [];
  /** The small files since the last merge, and the `previous` of the first one. */
  #parts = { pages: [] as readonly QueuedPage[], files: 0, previous: noRevision };
  /** Not null while no full copy precedes the latest changes: a restore lacks what was written after this time. */
  #uncoveredSinceMs: number | null = Number.NEGATIVE_INFINITY;
  #bytesSinceCheck = 0;
  #lastFull = { revision: noRevision, timeMs: 0 };
  readonly #counts = { fullCopies: 0, gaps: 0, failures: 0 };
  #isEnding = false;

  constructor(options: BackupOptions) {
    this.#options = options;
    this.#limits = { ...backupLimits, ...options.limits };
  }

  status(): BackupStatus {
    const storedAtMs = this.#queue[0]?.notBeforeMs ?? this.#fetchedAtMs;
    return {
      lagMs: Math.max(0, Date.now() - Math.min(storedAtMs, this.#uncoveredSinceMs ?? storedAtMs)),
      revision: Math.max(this.#stored, this.#lastFull.revision) as Revision,
      lastFullMs: this.#lastFull.timeMs,
      ...this.#counts,
    };
  }

  /** Writes one full copy. */
  async once(): Promise<void> {
    await this.#open();
    const startedAtMs = Date.now();
    await this.#writeFull();
    await this.#options.source.reportStored(this.#lastFull.revision, startedAtMs);
    await this.#removeObsolete(await this.#options.target.list());
  }

  /** Runs until the source is aborted, and throws its error. It first stores the changes that it has fetched. */
  async follow(): Promise<void> {
    await this.#open();
    if ((await this.#options.source.servingNodes()).length === 0) throw releaseTooOldError();
    this.#options.report({ kind: "following", from: nextRevision(this.#fetched) });
    let checkedAt = Number.NEGATIVE_INFINITY;
    let storedAt = Number.NEGATIVE_INFINITY;
    let reportedAt = Number.NEGATIVE_INFINITY;
    const { storeMs, fileBytes, checkMs, changeBytesMin, reportMs } = this.#limits;
    const intervalMs = Math.min(checkMs, (this.#options.keepMs ?? checkMs) / 2);
    const loops = await Promise.allSettled([
      this.#repeat("changes", () => this.#fetch()),
      this.#repeat("store", async () => {
        if (performance.now() < storedAt + storeMs && sizeOf(this.#queue) < fileBytes) return;
        const startedAt = performance.now();
        await this.#store();
        storedAt = startedAt;
        const { lagMs, revision } = this.status();
        if (!Number.isFinite(lagMs) || startedAt < reportedAt + reportMs) return;
        reportedAt = startedAt;
        // A node that does not respond must not delay the next file.
        void this.#options.source.reportStored(revision, Date.now() - lagMs);
      }),
      this.#repeat("full", async () => {
        const isUrgent = this.#uncoveredSinceMs !== null || this.#bytesSinceCheck > changeBytesMin;
        if (!isUrgent && performance.now() < checkedAt + intervalMs) return;
        await this.#check();
        checkedAt = performance.now();
      }),
    ]);
    await this.#store();
    for (const loop of loops) if (loop.status === "rejected") throw loop.reason;
  }

  async #repeat(work: Work, step: () => Promise<void>): Promise<void> {
    const { source, report } = this.#options;
    let hasFailed = false;
    while (!this.#isEnding) {
      const startedAt = performance.now();
      try {
        source.throwIfAborted();
        await step();
        if (hasFailed) report({ kind: "recovered", work });
        hasFailed = false;
      } catch (error) {
        if (!(error instanceof OperatorError) || error instanceof OtherStoreError) {
          this.#isEnding = true;
          throw error;
        }
        this.#counts.failures += 1;
        if (!hasFailed) report({ kind: "failed", error });
        hasFailed = true;
      }
      const { retryMs, pollMs } = this.#limits;
      const waitMs = startedAt + (hasFailed ? retryMs : pollMs) - performance.now();
      await Bun.sleep(Math.max(0, waitMs));
    }
  }

  // Start

  /** Checks that the target belongs to this store, and finds the revision at which to continue. */
  async #open(): Promise<void> {
    const { source, target, report } = this.#options;
    this.#fetchedAtMs = Date.now();
    await source.currentRevision();
    const cluster = await source.clusterId();
    if (cluster === null) throw noStatusError();
    this.#cluster = cluster;
    await target.prepare();
    const catalog = await target.list();
    const { newest } = catalog;
    this.#fetched = await source.currentRevision();
    this.#stored = catalog.changes.at(-1)?.to ?? noRevision;
    if (newest === undefined) return;
    try {
      await this.#compareStore(newest, this.#fetched);
    } catch (error) {
      if (!(error instanceof DamagedBackupError)) throw error;
      return report({ kind: "failed", error });
    }
    const last = catalog.changes.at(-1) ?? newest;
    this.#fetched = last.to;
    this.#fetchedAtMs = last.timeMs;
    const span = catalog.spans().at(-1);
    if (span !== undefined) this.#uncoveredSinceMs = span.to === newest.to ? null : span.toMs;
  }

  /** A cluster that is installed again has the same id. So this also compares a key, if its revision can still be read. */
  async #compareStore(file: BackupFile, current: Revision): Promise<void> {
    const { source, target } = this.#options;
    const versions = new Map<string, KeyVersion>();
    for await (const block of target.read(file)) {
      if (block.kind === "page") {
        for (const item of block.items) versions.set(item.key, item);
        if (file.kind === "full") break;
      } else if (block.cluster !== this.#cluster) {
        const [theirs, ours] = [block.cluster, this.#cluster].map(formatClusterId);
        throw new OtherStoreError(target, `it is of cluster ${theirs}, and this is ${ours}`);
      }
    }
    if (current < file.to) throw this.#olderStoreError(file.to, current);
    const sample = [...versions.values()].findLast(({ value }) => value !== null);
    if (sample === undefined) return;
    const isReadable = await source.read({ ...listAllKeys, limit: 1, revision: file.to }, "listed");
    const found = await source.read(getOperation(sample.key, file.to), "found");
    if (found?.revision === sample.revision && bytesEqual(found.value, sample.value!)) return;
    if (isReadable !== null)
      throw new OtherStoreError(target, `the cluster has other keys at revision ${file.to}`);
  }

  #olderStoreError(saved: Revision, current: Revision): OperatorError {
    const reason = `it has revision ${saved}, and the cluster is at revision ${current}`;
    return new OtherStoreError(this.#options.target, reason);
  }

  // Changes

  async #fetch(): Promise<void> {
    const { source, report } = this.#options;
    const isFull = (): boolean => sizeOf(this.#queue) >= this.#limits.queueBytesMax;
    if (isFull()) return;
    const askedAtMs = Date.now();
    const current = await source.currentRevision();
    const times = { notBeforeMs: this.#fetchedAtMs, notAfterMs: Date.now() };
    if (current < this.#fetched) throw this.#olderStoreError(this.#fetched, current);
    while (this.#fetched < current) {
      if (isFull()) return;
      const from = nextRevision(this.#fetched);
      const changes = await source.changes({ from, to: current });
      if (changes === null) {
        this.#uncoveredSinceMs ??= this.#fetchedAtMs;
        this.#counts.gaps += 1;
        report({ kind: "gap", from, to: current });
      } else this.#queue.push({ ...times, from, to: changes.to, parts: changes.pages });
      this.#fetched = changes?.to ?? current;
    }
    this.#fetchedAtMs = askedAtMs;
  }

  /** Stores the pages that wait now. An object of S3 cannot grow, so each write is a new file. */
  async #store(): Promise<void> {
    const { fileBytes, partsMax } = this.#limits;
    for (const end = this.#queue.at(-1)?.to ?? 0; (this.#queue[0]?.to ?? Infinity) <= end; ) {
      const added = takeFile(this.#queue, fileBytes);
      const continues = this.#parts.pages.at(-1)?.to === added[0]!.from - 1;
      const parts = continues ? this.#parts : { pages: [], files: 0, previous: this.#stored };
      const joined = [...parts.pages, ...added];
      const merges = parts.files >= partsMax || sizeOf(joined) >= fileBytes;
      const pages = merges ? joined : added;
      const { to, notAfterMs: timeMs } = must(pages.at(-1), "a file has a page");
      const name = backupFileName({ kind: "changes", from: pages[0]!.from, to, timeMs });
      const previous = merges ? parts.previous : this.#stored;
      const header = { name, cluster: this.#cluster, previous };
      const encoded = pages.flatMap((page) => page.parts.map((bytes) => ({ ...page, bytes })));
      await this.#options.target.write(name, encodeBackupFile(header, encoded));
      this.#queue = this.#queue.slice(added.length);
      this.#stored = to;
      this.#bytesSinceCheck += sizeOf(added);
      this.#parts = { ...parts, pages: merges ? [] : joined, files: parts.files + 1 };
    }
  }

  // Full copies

  async #check(): Promise<void> {
    const { target } = this.#options;
    const stored = this.#stored;
    this.#bytesSinceCheck = 0;
    const catalog = await target.list();
    const full = catalog.fulls.at(-1);
    if (full !== undefined) this.#lastFull = { revision: full.to, timeMs: full.timeMs };
    if (full === undefined || (catalog.spans().at(-1)?.to ?? 0) < stored)
      this.#uncoveredSinceMs ??= catalog.spans().at(-1)?.toMs ?? Number.NEGATIVE_INFINITY;
    if (full !== undefined && this.#uncoveredSinceMs === null && !this.#isOutdated(full, catalog))
      return this.#removeObsolete(catalog);
    const { gaps } = this.#counts;
    await this.#writeFull();
    // After another gap, the copy may be too old already.
    if (gaps === this.#counts.gaps) this.#uncoveredSinceMs = null;
    await this.#removeObsolete(await target.list());
  }

  /** A new copy shortens restores, and lets `keepMs` remove the files before it. */
  #isOutdated(full: BackupFile, { changes }: Catalog): boolean {
    const { fullMs, changeBytesMin } = this.#limits;
    const later = changes.filter(({ to }) => to > full.to);
    const bytes = later.reduce((sum, file) => sum + file.bytes, 0);
    const isOld = Date.now() - full.timeMs > Math.min(fullMs, this.#options.keepMs ?? fullMs);
    return bytes > Math.max(changeBytesMin, full.bytes) || (isOld && later.length > 0);
  }

  async #writeFull(): Promise<void> {
    const { source, target, report, onWritten } = this.#options;
    using copy = await source.copy({ ...listAllKeys, includeValues: true });
    const { revision } = copy;
    const timeMs = Date.now();
    const written = { keys: 0, bytes: 0 };
    function* pages(): Generator<EncodedPage> {
      for (const items of copy.pages()) {
        source.throwIfAborted();
        const leases = [...new Set(items.map(({ lease }) => lease))]
          .filter((lease) => lease !== noLease)
          .map((lease) => ({ lease, ttlMs: copy.ttlOf(lease) }));
        const bytes = changePageSchema.encode({ to: revision, leases, items });
        yield { notBeforeMs: 0, notAfterMs: timeMs, bytes };
        written.keys += items.length;
        written.bytes += bytes.length;
        onWritten?.(written.bytes, copy.bytes);
      }
    }
    const name = backupFileName({ kind: "full", from: revision, to: revision, timeMs });
    const header = { name, cluster: this.#cluster, previous: noRevision };
    await target.write(name, encodeBackupFile(header, pages()));
    this.#lastFull = { revision, timeMs };
    this.#counts.fullCopies += 1;
    report({ kind: "full", path: target.pathOf(name), revision, ...written });
  }

  async #removeObsolete(catalog: Catalog): Promise<void> {
    const { source, target, keepMs, report } = this.#options;
    const obsolete = catalog.obsoleteFiles(Date.now() - (keepMs ?? Number.POSITIVE_INFINITY));
    for (const { name } of obsolete) {
      source.throwIfAborted();
      await target.remove(name);
    }
    const files = obsolete.length - catalog.merged.length;
    if (files > 0) report({ kind: "removed", files });
  }
}

const sizeOf = (pages: readonly QueuedPage[]): number =>
  pages.flatMap(({ parts }) => parts).reduce((sum, { length }) => sum + length, 0);

/** The first pages, up to a gap or until they have `bytesMin`. */
function takeFile(queue: readonly QueuedPage[], bytesMin: number): readonly QueuedPage[] {
  let [count, bytes] = [1, sizeOf([queue[0]!])];
  while (bytes < bytesMin && queue[count]?.from === queue[count - 1]!.to + 1)
    bytes += sizeOf([queue[count++]!]);
  return queue.slice(0, count);
}

const releaseTooOldError = (): OperatorError =>
  new OperatorError({
    code: "release-too-old",
    message: "cannot follow the changes of the cluster",
    reason: "no node of release 0.2.0 or later responds",
    suggestions: ["upgrade the nodes", "for a single full copy, leave out --follow"],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

const noStatusError = (): OperatorError =>
  new OperatorError({
    code: "no-status",
    message: "cannot read the id of the cluster",
    reason: "no node has sent its status",
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.unreachable,
    effect: "nothing was written",
  });
