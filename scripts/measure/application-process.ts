/** Runs a benchmark's application in its own process, so that its code stays warm between loads. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { temporaryFolder } from "../shared/cluster.ts";
import { fail, output, stopAtExit } from "../shared/programs.ts";

/** `run` sends a load as a line of JSON, and returns the number that the application answers. */
export type Application<Load> = {
  readonly name: string;
  readonly run: (load: Load) => Promise<number>;
};

/** Returns the path of Bun or Node.js, or exits if Node.js is missing. */
export const runtimePath = (runtime: string): string =>
  runtime === "bun"
    ? process.execPath
    : (Bun.which("node") ?? fail("Node.js is not installed; install it, or pass --runtime bun"));

/** Bundles a TypeScript program for Node.js, and returns the bundle's path. */
export async function bundleApplication(source: string): Promise<string> {
  const program = join(temporaryFolder(), "application.mjs");
  await output([process.execPath, "build", source, "--target=node", `--outfile=${program}`]);
  return program;
}

export function spawnApplication<Load>(name: string, words: readonly string[]): Application<Load> {
  const child = spawn(words[0]!, words.slice(1), { stdio: ["pipe", "pipe", "inherit"] });
  stopAtExit(() => child.kill("SIGKILL"));
  const answers = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    name,
    async run(load) {
      child.stdin.write(`${JSON.stringify(load)}\n`);
      const { done, value } = await answers.next();
      return done ? fail(`the application with ${name} has exited`) : Number(value);
    },
  };
}
