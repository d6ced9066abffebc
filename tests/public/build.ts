/** Loads the build that the suite tests. This is the only file of the suite that loads the product. */
import { join } from "node:path";
import type * as Limiter from "../../src/adapters/express-rate-limit.ts";
import type * as Embedded from "../../src/embedded.ts";
import type * as Library from "../../src/index.ts";
import type * as Testing from "../../src/testing.ts";

const ownTree = join(import.meta.dir, "..", "..");

/** The built tree to test. If it is not set, the suite tests the source files of its own tree. */
const tree = process.env["SUITE_BUILD"];

/** Whether the suite and the product come from the same commit. */
export const isOwnBuild = tree === undefined || tree === ownTree;

/** The path of the executable, or null if the suite tests source files. */
export const executable = tree === undefined ? null : join(tree, "dist", "rusty-boat");

export const pathOf = (entryPoint: "index" | "embedded" | "testing"): string =>
  tree === undefined
    ? join(ownTree, "src", `${entryPoint}.ts`)
    : join(tree, "dist", "library", `${entryPoint}.js`);

export const library: typeof Library = await import(pathOf("index"));
export const { open }: typeof Embedded = await import(pathOf("embedded"));
export const { testCluster }: typeof Testing = await import(pathOf("testing"));
export const { RateLimitStore }: typeof Limiter = await import(
  tree === undefined
    ? join(ownTree, "src", "adapters", "express-rate-limit.ts")
    : join(tree, "dist", "library", "adapters", "express-rate-limit.js")
);

export type CommandResult = {
  readonly exit: number;
  readonly stdout: string;
  readonly stderr: string;
};

/** Runs the executable and waits for it to exit. */
export async function run(
  words: readonly string[],
  { stdin = "", ...options }: { stdin?: string; signal?: AbortSignal } = {},
): Promise<CommandResult> {
  if (executable === null) throw new Error("only a `test.long` can run the executable");
  const child = Bun.spawn([executable, ...words], {
    stdin: new Blob([stdin]),
    stderr: "pipe",
    ...options,
  });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  return { exit: await child.exited, stdout, stderr };
}
