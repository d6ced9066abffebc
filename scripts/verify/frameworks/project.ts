/**
 * Creates the project folder for one check (a `Row`). It contains the packed library, the tools
 * that the check needs, and the example files from the Next.js guide.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { createApplication, programsIn } from "../../shared/application.ts";
import { Program } from "../../shared/processes.ts";
import { executable, output } from "../../shared/programs.ts";

export type Row = {
  readonly name: string;
  readonly runtime: "node" | "bun";
  readonly packages?: readonly string[];
  readonly check: (project: Project) => Promise<unknown>;
};

export type Project = {
  readonly folder: string;
  readonly write: (files: Readonly<Record<string, string>>) => void;
  readonly remove: (...paths: readonly string[]) => void;
  /** Replaces text in a file and saves it, as an editor would. */
  readonly edit: (file: string, change: { readonly from: string; readonly to: string }) => void;
  /** Starts the runtime with the space-separated arguments in `line`. */
  readonly run: (line: string, variables?: object) => Program;
  /**
   * Runs a `rusty-boat` command against the embedded node's data folder, and returns its output.
   */
  readonly command: (line: string) => Promise<string>;
};

/** Environment variables that turn off telemetry, update checks and colored output. */
const quiet = {
  ...{ NEXT_TELEMETRY_DISABLED: "1", DO_NOT_TRACK: "1", NO_COLOR: "1" },
  ...{ PM2_DISABLE_VERSION_CHECK: "true", PM2_DISCRETE_MODE: "true" },
};

export async function createProject(
  tarball: string,
  { runtime, modules }: { readonly runtime: string; readonly modules: string | null },
): Promise<Project> {
  const folder = await createApplication(tarball, { "package.json": '{ "type": "module" }' });
  // Hard-link or copy the modules, because bundlers do not follow symlinks out of the project.
  if (modules !== null)
    await output(["cp", "-al", modules, folder]).catch(() => output(["cp", "-a", modules, folder]));
  const write: Project["write"] = (files) => {
    for (const [file, text] of Object.entries(files)) {
      mkdirSync(dirname(join(folder, file)), { recursive: true });
      writeFileSync(join(folder, file), text);
    }
  };
  for (const code of programsIn("docs/guides/nextjs.md"))
    write({ [/^\/\/ (\S+)/.exec(code)![1]!]: code });
  const PATH = `${dirname(runtime)}${delimiter}${process.env["PATH"]}`;
  return {
    folder,
    write,
    remove: (...paths) => {
      for (const path of paths) rmSync(join(folder, path), { recursive: true });
    },
    edit: (file, { from, to }) =>
      write({ [file]: readFileSync(join(folder, file), "utf8").replace(from, to) }),
    run: (line, variables) =>
      new Program(folder, [runtime, ...line.split(" ")], { ...quiet, PATH, ...variables }),
    command: async (line) =>
      (await output([executable, ...line.split(" "), "--data", join(folder, "state")])).trim(),
  };
}
