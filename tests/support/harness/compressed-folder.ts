/** Stores the files of a fixture with gzip, and restores their exact bytes for a test. */
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { gunzipSync, gzipSync } from "node:zlib";

type Folders = { readonly from: string; readonly to: string };

const suffix = ".gz";

const filesBelow = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, encoding: "utf8" }).filter((name) =>
    statSync(join(folder, name)).isFile(),
  );

function write(path: string, bytes: Uint8Array): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, bytes);
}

export function compressFolder(
  { from, to }: Folders,
  isIncluded: (name: string) => boolean = () => true,
): void {
  for (const name of filesBelow(from).filter(isIncluded))
    write(join(to, name + suffix), gzipSync(readFileSync(join(from, name)), { level: 9 }));
}

/** Copies a fixture, and decompresses the files that `compressFolder` wrote. */
export function unpackFolder({ from, to }: Folders): void {
  for (const name of filesBelow(from)) {
    const bytes = readFileSync(join(from, name));
    if (name.endsWith(suffix)) write(join(to, name.slice(0, -suffix.length)), gunzipSync(bytes));
    else write(join(to, name), bytes);
  }
}
