/**
 * A disk-backed copy of a store's keys at one revision. Exports, backups and restores first collect
 * and verify a complete copy before they use any of the keys. That way a slow consumer never keeps
 * a node waiting, and a failed attempt has no effect.
 *
 * The copy appends key versions to a temporary file. As long as the versions arrive in key order,
 * they form a sorted run. Any later versions are tracked in an in-memory index and take precedence
 * over the run.
 */

import { must } from "../base/assert.ts";
import { formatDuration } from "../base/duration.ts";
import { noRevision, type Revision } from "../base/ids.ts";
import { readU32, writeU32 } from "../base/little-endian.ts";
import { pluralize } from "../base/plural.ts";
import { formatInterval } from "../client/denial.ts";
import { isCacheKey } from "../operations/cache-keys.ts";
import { type KeyVersion, type LeaseId, noLease } from "../operations/command.ts";
import { keyVersion } from "../operations/encoding.ts";
import { keyInterval } from "../operations/rights.ts";
import { applicationGarbage } from "../platform/application-garbage.ts";
import { LeaseTtls } from "./lease-ttls.ts";
import { Spool } from "./spool.ts";

const pageLimits = { bytesMax: 256 << 10, keysMax: 1024 } as const;
const lengthBytes = 4;

/** The fallback TTL for a lease that ended before its real TTL could be read. */
const unknownTtlMs = 10_000;
const shownKeysMax = 3;

/** Counts the keys that a warning applies to, and keeps the first few as examples. */
export class KeyExamples {
  count = 0;
  readonly #shown: string[] = [];

  add(key: string): void {
    this.count += 1;
    if (this.count <= shownKeysMax) this.#shown.push(formatInterval(keyInterval(key)));
  }

  get text(): string {
    return `${this.#shown.join(", ")}${this.count > shownKeysMax ? ", …" : ""}`;
  }
}

/**
 * Counts the keys that receive the fallback TTL, `unknownTtlMs`. A key receives it if its lease's
 * TTL is unknown and the key has no absolute expiry time.
 */
export class UnknownTtls {
  readonly #keys = new KeyExamples();

  check(copy: KeyCopy, { key, lease, expiresAt }: KeyVersion): void {
    if (lease !== noLease && expiresAt === undefined && !copy.ttls.has(lease)) this.#keys.add(key);
  }

  get warnings(): readonly string[] {
    const { count, text: keys } = this.#keys;
    if (count === 0) return [];
    return [
      `the TTL of ${pluralize(count, "key")} is unknown because the lease expired before it was read; using ${formatDuration(unknownTtlMs)} instead: ${keys}`,
    ];
  }
}

export class KeyCopy implements Disposable {
  revision: Revision = noRevision;
  /** Whether a key with the caches' prefix has been added. */
  hasCacheKeys = false;
  readonly ttls = new LeaseTtls();
  readonly #spool = new Spool();
  readonly #length = new Uint8Array(lengthBytes);
  #run = { lastKey: "", end: 0 };
  /**
   * An index of the versions that were appended after the initial, sorted part of the file. The
   * index maps each key to the file offset of the key's latest version.
   */
  readonly #later = new Map<string, number>();

  get bytes(): number {
    return this.#spool.bytes;
  }

  ttlOf(lease: LeaseId): number {
    return this.ttls.get(lease) ?? unknownTtlMs;
  }

  /**
   * Returns the distinct leases of these versions with their TTLs, omitting leases whose TTL is
   * unknown.
   */
  leasesOf(items: readonly KeyVersion[]): { lease: LeaseId; ttlMs: number }[] {
    return [...new Set(items.map(({ lease }) => lease))].flatMap((lease) =>
      this.ttls.has(lease) ? [{ lease, ttlMs: this.ttlOf(lease) }] : [],
    );
  }

  /**
   * Adds a version, replacing any earlier version of the same key. A version with a null value
   * deletes the key.
   */
  add(version: KeyVersion): void {
    const encoded = keyVersion.encode({ ...version, changedAt: undefined });
    const offset = this.bytes;
    writeU32(this.#length, 0, encoded.length);
    this.#spool.append(this.#length);
    this.#spool.append(encoded);
    const { key } = version;
    this.hasCacheKeys ||= isCacheKey(key);
    if (offset === this.#run.end && key > this.#run.lastKey)
      this.#run = { lastKey: key, end: this.bytes };
    else this.#later.set(key, offset);
  }

  get isEmpty(): boolean {
    return this.pages().next().done === true;
  }

  /** Yields the keys in ascending order, in non-empty pages. Deleted keys are skipped. */
  *pages(): Generator<readonly KeyVersion[]> {
    let page: KeyVersion[] = [];
    let bytes = 0;
    for (const version of this.#versions()) {
      if (version.value === null) continue;
      page.push(version);
      bytes += version.key.length + version.value.length;
      if (bytes < pageLimits.bytesMax && page.length < pageLimits.keysMax) continue;
      yield page;
      const keys = page.length;
      page = [];
      applicationGarbage.onWork(bytes, keys);
      bytes = 0;
    }
    if (page.length > 0) yield page;
  }

  [Symbol.dispose](): void {
    this.#spool[Symbol.dispose]();
  }

  *#versions(): Generator<KeyVersion> {
    const readRun = this.#reader(pageLimits.bytesMax);
    const readLater = this.#reader(8 << 10);
    const keys = [...this.#later.keys()].sort();
    const later = (at: number): KeyVersion => readLater(this.#later.get(keys[at]!)!).version;
    let at = 0;
    for (let offset = 0; offset < this.#run.end;) {
      const { version, end } = readRun(offset);
      offset = end;
      while (at < keys.length && keys[at]! < version.key) yield later(at++);
      if (keys[at] !== version.key) yield version;
    }
    while (at < keys.length) yield later(at++);
  }

  /**
   * Returns a function that decodes the version at a given offset, reading `aheadBytes` from the
   * file at a time.
   */
  #reader(aheadBytes: number): (offset: number) => { version: KeyVersion; end: number } {
    const read = this.#spool.reader(aheadBytes);
    return (offset) => {
      const length = readU32(read(offset, lengthBytes), 0);
      const version = keyVersion.decode(read(offset + lengthBytes, length));
      const end = offset + lengthBytes + length;
      return { version: must(version, "the temporary file is as it was written"), end };
    };
  }
}
