/** Generates the npm package's type declarations. */

import { existsSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../shared/programs.ts";

/**
 * Maps each of the package's entry points to its source file in src. The same files are listed in
 * src/library/tsconfig.json.
 */
export const entryPoints: Readonly<Record<string, string>> = {
  ".": "index",
  "./embedded": "embedded",
  "./testing": "testing",
  "./bullmq": "adapters/bullmq",
  "./express-rate-limit": "adapters/express-rate-limit",
  "./express-session": "adapters/express-session",
  "./keyv": "adapters/keyv",
  "./nestjs-throttler": "adapters/nestjs-throttler",
  "./next": "adapters/next",
  "./node-cron": "adapters/node-cron",
  "./opentelemetry": "adapters/opentelemetry",
  "./rate-limiter-flexible": "adapters/rate-limiter-flexible",
  "./socket.io": "adapters/socket.io",
  "./unstorage": "adapters/unstorage",
};

const tsc = join(root, "node_modules", "typescript", "bin", "tsc");

/** Whether TypeScript is installed. False after an install from git without dev dependencies. */
export const hasCompiler = existsSync(tsc);

/**
 * Writes the declarations for the entry points, src/library, the options of `open`, the error
 * codes and the queue limits to `folder`. These files refer to no others, so all other declarations
 * are deleted.
 */
export function writeDeclarations(folder: string): void {
  const compiler = [process.execPath, tsc];
  const { exitCode, stdout } = Bun.spawnSync(
    // Skip type checking, which takes twice as long as emitting. `npm run check` covers it.
    [...compiler, "-p", "src/library", "--noCheck", "--outDir", folder],
    { cwd: root },
  );
  if (exitCode !== 0) throw new Error(`tsc failed: ${stdout}`);
  const paths = [
    ...Object.values(entryPoints),
    "base/error-codes",
    "operations/queues/queue-limits",
    "adapters/socket.io/emitter",
    "adapters/socket.io/options",
  ];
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
