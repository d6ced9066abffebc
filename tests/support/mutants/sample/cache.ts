/**
 * An on-disk cache that lets a sample reuse results from earlier samples. Values are keyed by a
 * hash of their inputs, and all checkouts share the cache.
 */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

export const cacheFolder = join(tmpdir(), `rusty-boat-mutant-cache-${process.getuid?.() ?? 0}`);

export const hashOf = (...parts: readonly unknown[]): string =>
  Bun.hash(JSON.stringify(parts)).toString(16).padStart(16, "0");

export function readCached<Value>(name: string): Value | null {
  const path = join(cacheFolder, name);
  if (!existsSync(path)) return null;
  return JSON.parse(Buffer.from(Bun.gunzipSync(readFileSync(path))).toString());
}

export function writeCached<Value>(name: string, value: Value): Value {
  mkdirSync(cacheFolder, { recursive: true, mode: 0o700 });
  const temporary = join(cacheFolder, `${name}.${process.pid}`);
  writeFileSync(temporary, Bun.gzipSync(JSON.stringify(value), { level: 1 }));
  renameSync(temporary, join(cacheFolder, name));
  return value;
}
