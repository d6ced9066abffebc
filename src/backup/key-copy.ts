/**
 * The keys of a store at one revision, outside of memory. Exports, backups and restores first collect such a copy, and use it when
 * it is complete and checked. So a slow reader keeps no node waiting, and a failed attempt has no effect.
 *
 * Versions are appended to a temporary file. Those that arrive in the order of their keys form a sorted run. The others are found
 * by an index in memory, and replace those of the run.
 */
import { randomUUID } from "node:crypto";
import { closeSync, existsSync, openSync, readSync, unlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { must } from "../base/assert.ts";
import { emptyBytes } from "../base/bytes.ts";
import { errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { noRevision, type Revision } from "../base/ids.ts";
import { readU32, writeU32 } from "../base/little-endian.ts";
import type { KeyVersion, LeaseId } from "../store/command.ts";
import { keyVersion } from "../store/encoding.ts";

/** A smaller copy needs no file. */
const bufferBytes = 4 << 20;
const pageLimits = { bytesMax: 1 << 20, keysMax: 4096 } as const;
const lengthBytes = 4;

/** The TTL of a lease that had ended before its TTL could be read. */
const endedLeaseTtlMs = 10_000;

export class KeyCopy implements Disposable {
  revision: Revision = noRevision;
  readonly ttls = new Map<LeaseId, number>();
  readonly #buffer = new Uint8Array(bufferBytes);
  #buffered = 0;
  #descriptor: number | null = null;
  #fileBytes = 0;
  #run = { lastKey: "", end: 0 };
  /** The offset of the last version of each key after the run. */
  readonly #later = new Map<string, number>();

  get bytes(): number {
    return this.#fileBytes + this.#buffered;
  }

  ttlOf(lease: LeaseId): number {
    return this.ttls.get(lease) ?? endedLeaseTtlMs;
  }

  /** Replaces earlier versions of the key. A version without a value deletes it. */
  add(version: KeyVersion): void {
    const encoded = keyVersion.encode(version);
    if (this.#buffered + lengthBytes + encoded.length > bufferBytes) this.#flush();
    const offset = this.bytes;
    writeU32(this.#buffer, this.#buffered, encoded.length);
    this.#buffer.set(encoded, this.#buffered + lengthBytes);
    this.#buffered += lengthBytes + encoded.length;
    const { key } = version;
    if (offset === this.#run.end && key > this.#run.lastKey)
      this.#run = { lastKey: key, end: this.bytes };
    else this.#later.set(key, offset);
  }

  /** The existing keys in ascending order. No page is empty. */
  *pages(): Generator<readonly KeyVersion[]> {
    let page: KeyVersion[] = [];
    let bytes = 0;
    for (const version of this.#versions()) {
      if (version.value === null) continue;
      page.push(version);
      bytes += version.key.length + version.value.length;
      if (bytes < pageLimits.bytesMax && page.length < pageLimits.keysMax) continue;
      yield page;
      [page, bytes] = [[], 0];
    }
    if (page.length > 0) yield page;
  }

  [Symbol.dispose](): void {
    if (this.#descriptor !== null) closeSync(this.#descriptor);
    this.#descriptor = null;
  }

  *#versions(): Generator<KeyVersion> {
    const [readRun, readLater] = [this.#reader(pageLimits.bytesMax), this.#reader(8 << 10)];
    const keys = [...this.#later.keys()].sort();
    const later = (at: number): KeyVersion => readLater(this.#later.get(keys[at]!)!).version;
    let at = 0;
    for (let offset = 0; offset < this.#run.end; ) {
      const { version, end } = readRun(offset);
      offset = end;
      while (at < keys.length && keys[at]! < version.key) yield later(at++);
      if (keys[at] !== version.key) yield version;
    }
    while (at < keys.length) yield later(at++);
  }

  /** Returns a function that reads the version at an offset. It reads ahead in the file. */
  #reader(aheadBytes: number): (offset: number) => { version: KeyVersion; end: number } {
    let memory = emptyBytes;
    let loaded = { from: 0, to: 0 };
    const read = (offset: number, length: number): Uint8Array => {
      const inBuffer = offset - this.#fileBytes;
      if (inBuffer >= 0) return this.#buffer.subarray(inBuffer, inBuffer + length);
      if (offset < loaded.from || offset + length > loaded.to) {
        const wanted = Math.max(length, aheadBytes);
        if (memory.length < wanted) memory = new Uint8Array(wanted);
        const count = withFileErrors(() => readSync(this.#descriptor!, memory, 0, wanted, offset));
        loaded = { from: offset, to: offset + count };
      }
      return memory.subarray(offset - loaded.from, offset - loaded.from + length);
    };
    return (offset) => {
      const length = readU32(read(offset, lengthBytes), 0);
      const version = keyVersion.decode(read(offset + lengthBytes, length));
      const end = offset + lengthBytes + length;
      return { version: must(version, "the temporary file is as it was written"), end };
    };
  }

  #flush(): void {
    withFileErrors(() => {
      this.#descriptor ??= openUnnamedFile();
      writeFileSync(this.#descriptor, this.#buffer.subarray(0, this.#buffered));
    });
    this.#fileBytes += this.#buffered;
    this.#buffered = 0;
  }
}

/** `/tmp` is often in memory. */
const temporaryFolder = (): string =>
  process.env["TMPDIR"] || (existsSync("/var/tmp") ? "/var/tmp" : tmpdir());

/** The file has no name, so it disappears even if the process is killed. */
function openUnnamedFile(): number {
  const path = join(temporaryFolder(), `rusty-boat-${randomUUID()}`);
  const descriptor = openSync(path, "wx+", 0o600);
  unlinkSync(path);
  return descriptor;
}

export class TemporaryFileError extends OperatorError {}

function withFileErrors<T>(work: () => T): T {
  try {
    return work();
  } catch (error) {
    throw new TemporaryFileError({
      code: "temporary-file-failed",
      message: `cannot use a temporary file in ${temporaryFolder()}`,
      reason: errorMessage(error),
      suggestions: ["set TMPDIR to a folder that has room for all keys and values"],
      exitCode: exitCodes.environment,
    });
  }
}
