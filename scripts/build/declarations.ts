/** The type declarations of the npm package. */

import { existsSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../shared/programs.ts";

/** What programs can import, and the file below src that exports it. src/library/tsconfig.json lists the same files. */
export const entryPoints: Readonly<Record<string, string>> = {
  ".": "index",
  "./embedded": "embedded",
  "./testing": "testing",
  "./keyv": "adapters/keyv",
  "./node-cron": "adapters/node-cron",
  "./opentelemetry": "adapters/opentelemetry",
  "./unstorage": "adapters/unstorage",
};

const tsc = join(root, "node_modules", "typescript", "bin", "tsc");

/** False in an installation from git that got no development dependencies. */
export const hasCompiler = existsSync(tsc);

/** Writes the declarations of the entry points of src/library, of the options of `open`, and of the limits of a queue. They refer to no other file. */
export function writeDeclarations(folder: string): void {
  const compiler = [process.execPath, tsc];
  const { exitCode, stdout } = Bun.spawnSync(
    // `npm run check` checks the types. Here that would take twice as long as writing them.
    [...compiler, "-p", "src/library", "--noCheck", "--outDir", folder],
    { cwd: root },
  );
  if (exitCode !== 0) throw new Error(`tsc failed: ${stdout}`);
  const paths = [...Object.values(entryPoints), "store/operations/throttling/queue-limits"];
  const typed = new Set(paths.map((path) => `${path}.d.ts`));
  for (const path of globSync("**/*.d.ts", { cwd: folder })) {
    const file = join(folder, path);
    if (
      typed.has(path.replaceAll("\\", "/")) ||
      /^(library[\\/]|embedded[\\/]options)/.test(path)
    ) {
      writeFileSync(file, readFileSync(file, "utf8").replaceAll(/(from "\.[^"]*)\.ts"/g, '$1.js"'));
    } else rmSync(file);
  }
}
