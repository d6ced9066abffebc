/** Compiles the programs of the type probes, in a project in which a build is installed. */
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { root } from "../../../scripts/shared/programs.ts";

/**
 * Compiles the files with tsc. Returns a function that gives the outcome of one line, which is
 * identified as `file:line`.
 */
export async function compile(folder: string, files: ReadonlyMap<string, string>) {
  for (const [name, text] of files) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text);
  }
  // The examples for NestJS have decorators on parameters.
  const flags =
    "--ignoreConfig --noEmit --strict --skipLibCheck --target esnext --module nodenext --experimentalDecorators";
  const types = ["--types", "node", "--typeRoots", join(root, "node_modules", "@types")];
  const tsc = join(root, "node_modules", ".bin", "tsc");
  const child = Bun.spawn([tsc, ...flags.split(" "), ...types, ...files.keys()], { cwd: folder });
  const output = await child.stdout.text();
  const errors = [...output.matchAll(/^(\S+)\((\d+),\d+\): error (TS(\d+).*)$/gm)];
  // The compiler skips type checking after a syntax error or an invalid option.
  const stopped = errors.some(([, , , , code]) => /^1\d{3}$/.test(code!));
  if (stopped || /^error/m.test(output)) throw new Error(`tsc has stopped early: ${output}`);
  const messages = new Map(errors.map(([, file, line, text]) => [`${file}:${line}`, text!]));
  return (place: string): unknown =>
    messages.has(place) ? { error: "compile", message: messages.get(place) } : "compiles";
}
