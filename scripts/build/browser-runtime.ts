/**
 * A bundler plugin for building the web pages and the library for browsers. It replaces Node.js
 * modules and globals with the implementations in src/platform/browser/.
 */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { BunPlugin } from "bun";
import { root } from "../shared/programs.ts";

const src = join(root, "src");

/** Maps an import specifier to the path of its replacement, relative to src. */
type Replacements = Readonly<Record<string, string>>;

const defaults: Replacements = {
  "node:async_hooks": "platform/browser/unavailable.ts",
  "node:crypto": "platform/browser/node-crypto.ts",
  "node:diagnostics_channel": "platform/browser/unavailable.ts",
  "node:dns/promises": "platform/browser/unavailable.ts",
  "node:events": "platform/browser/unavailable.ts",
  "node:os": "platform/browser/unavailable.ts",
};

const usersOfGlobals =
  /[\\/](src.base.bytes|src.platform.real-time|tests.simulator.checkers.store-model)\.ts$/;

export const browserRuntime = (overrides: Replacements = {}): BunPlugin => ({
  name: "browser-runtime",
  setup(build) {
    for (const [name, file] of Object.entries({ ...defaults, ...overrides })) {
      const filter = new RegExp(`^${name.replaceAll(".", "\\.")}$`);
      build.onResolve({ filter }, () => ({ path: join(src, file) }));
    }
    const globals = JSON.stringify(join(src, "platform/browser/globals.ts"));
    build.onLoad({ filter: usersOfGlobals }, ({ path }) => ({
      contents: `import { Buffer, setImmediate } from ${globals};\n${readFileSync(path, "utf8")}`,
      loader: "ts",
    }));
  },
});
