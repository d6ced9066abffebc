/**
 * Creates application folders that contain only the packed library, so that scripts can run
 * programs the way a user would.
 */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "./cluster.ts";
import { buildLibrary, output, root, say } from "./programs.ts";

export type Runtime = { readonly name: string; readonly path: string };

/** Returns the available runtimes: Node.js if it is installed, and Bun. */
export async function findRuntimes(): Promise<readonly Runtime[]> {
  const bun = { name: `Bun ${Bun.version}`, path: process.execPath };
  const node = Bun.which("node");
  if (node !== null) {
    const version = (await output([node, "--version"])).trim().slice(1);
    return [{ name: `Node.js ${version}`, path: node }, bun];
  }
  say("Node.js is skipped: it is not installed");
  return [bun];
}

/** Builds and packs the library, and returns the path of the tarball. */
export async function packLibrary(): Promise<string> {
  await buildLibrary();
  const words = ["pm", "pack", "--quiet", "--destination", temporaryFolder()];
  return (
    await output([process.execPath, ...words, "--cwd", join(root, "dist", "library")])
  ).trim();
}

/**
 * Creates a folder with the package installed and the given programs in it, and returns its path.
 */
export async function createApplication(
  tarball: string,
  programs: Readonly<Record<string, string>>,
): Promise<string> {
  const folder = temporaryFolder();
  const installed = join(folder, "node_modules", "rusty-boat");
  mkdirSync(installed, { recursive: true });
  await output(["tar", "-xzf", tarball, "-C", installed, "--strip-components=1"]);
  for (const [name, code] of Object.entries(programs)) writeFileSync(join(folder, name), code);
  return folder;
}

/** Returns the JavaScript code blocks on a page of the manual. */
export const programsIn = (page: string): readonly string[] =>
  [...readFileSync(join(root, page), "utf8").matchAll(/```js\n(.*?)```/gs)].map(
    ([, code = ""]) => code,
  );

export const embeddedExamples = (): readonly string[] =>
  [
    "docs/guides/embedding.md",
    "docs/operations/embedded-cluster.md",
    "docs/operations/embedded-monitoring.md",
  ].flatMap(programsIn);
