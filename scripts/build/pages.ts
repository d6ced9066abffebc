/**
 * Builds each web page as a single, self-contained HTML file.
 *
 * simulator.html runs the replicas and the simulator in the browser. The few Bun and Node.js
 * functions that they use are replaced with the implementations in src/platform/browser/.
 */

import { mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { root } from "../shared/programs.ts";
import { browserRuntime } from "./browser-runtime.ts";

const sources = {
  simulator: join(root, "tests", "support", "simulator", "page", "index.html"),
  index: join(root, "src", "page", "index.html"),
};

export const simulatorPage = join(root, "dist", "simulator.html");
/** Path of the built web UI, which the gateway serves (src/gateway/server.ts). */
export const livePage = join(root, "dist", "page.html");

const withoutEncryption = { "node:crypto": "../tests/support/simulator/page/checksum-crypto.ts" };

/** Bundles a page and returns its HTML. Throws with the bundler's messages if the build fails. */
export async function buildPage(name: "simulator" | "index"): Promise<string> {
  const built = await Bun.build({
    entrypoints: [sources[name]],
    compile: true,
    target: "browser",
    minify: true,
    throw: false,
    plugins: [browserRuntime(name === "simulator" ? withoutEncryption : {})],
  });
  const [output] = built.outputs;
  if (!built.success || output === undefined) throw new Error(built.logs.join("\n"));
  return output.text();
}

const writePage = async (file: string, name: "simulator" | "index"): Promise<void> => {
  mkdirSync(dirname(file), { recursive: true });
  await Bun.write(file, await buildPage(name));
};

export const buildSimulatorPage = (): Promise<void> => writePage(simulatorPage, "simulator");
export const buildLivePage = (): Promise<void> => writePage(livePage, "index");
