/**
 * `bun run verify frameworks`: tests the packed library with tools that reload modules, bundle
 * them, fake timers or run several processes.
 */

import { packLibrary } from "../shared/application.ts";
import { parseCommandLine, pattern, toggle } from "../shared/command-line.ts";
import { installNode, installPackages } from "../shared/installs.ts";
import { report } from "../shared/processes.ts";
import { buildExecutable } from "../shared/programs.ts";
import { middlewareRows } from "./frameworks/middleware.ts";
import { nextCacheRows } from "./frameworks/next-cache.ts";
import { createProject, type Row } from "./frameworks/project.ts";
import { reloadRows } from "./frameworks/reloading.ts";
import { processRows } from "./frameworks/several-processes.ts";
import { testRunnerRows } from "./frameworks/test-runners.ts";
import { webRows } from "./frameworks/web.ts";

const { flags } = parseCommandLine({
  name: "verify frameworks",
  description: `Runs the examples of docs/guides/nextjs.md and other programs with \`open({ shared: true })\` in development tools. It installs
them with npm, and Node.js with micromamba; a row whose tools cannot be installed is skipped. Exit code 1: a row has failed.`,
  flags: {
    only: pattern("the rows whose title matches"),
    "install-only": toggle("installs the tools, and runs nothing"),
  },
});

const rows = [
  ...reloadRows,
  ...processRows,
  ...testRunnerRows,
  ...webRows,
  ...middlewareRows,
  ...nextCacheRows,
];
const titleOf = ({ name, runtime }: Row): string =>
  `${runtime === "bun" ? "Bun" : "Node.js"}: ${name}`;

if (!flags["install-only"]) await buildExecutable();
const tarball = flags["install-only"] ? null : await packLibrary();
for (const row of rows.filter((one) => flags.only?.test(titleOf(one)) !== false)) {
  await report(titleOf(row), async () => {
    let tools: { readonly runtime: string; readonly modules: string | null };
    try {
      tools = {
        runtime: row.runtime === "bun" ? process.execPath : await installNode(),
        modules: row.packages === undefined ? null : await installPackages(row.packages),
      };
    } catch (error) {
      return (error as Error).message.trim().slice(0, 400);
    }
    if (tarball === null) return "it is only installed";
    return void (await row.check(await createProject(tarball, tools)));
  });
}
