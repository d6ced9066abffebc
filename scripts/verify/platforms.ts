/**
 * `bun run verify platforms`: tests the packed library and the executable on other runtimes, CPU
 * architectures, operating systems and machine configurations.
 */

import { packLibrary } from "../shared/application.ts";
import { integer, parseCommandLine, pattern, toggle } from "../shared/command-line.ts";
import { report } from "../shared/processes.ts";
import { buildExecutable } from "../shared/programs.ts";
import { containerRows } from "./platforms/containers.ts";
import { machineRows } from "./platforms/machines.ts";
import { windowsRow } from "./platforms/windows.ts";

const { flags } = parseCommandLine({
  name: "verify platforms",
  description: `Installs the package, and runs a cluster, the library and embedded nodes on each platform of docs/reference/platforms.md. It
also checks the files for containers. It needs Linux on x64. Programs come from Debian, conda-forge and npm; a row whose
programs cannot be installed is skipped. Exit code 1: a row has failed.`,
  flags: {
    only: pattern("the rows whose title matches"),
    "install-only": toggle("installs the programs, and runs nothing"),
    "base-port": integer("first of ten ports", { default: 35_940 }),
  },
});

if (!flags["install-only"]) await buildExecutable();
const tarball = flags["install-only"] ? null : await packLibrary();
for (const { title, install } of [...machineRows, windowsRow, ...containerRows]) {
  if (flags.only?.test(title) === false) continue;
  await report(title, async () => {
    const check = await install().catch((error: Error) => error.message.trim().slice(0, 400));
    if (typeof check === "string") return check;
    if (tarball === null) return "it is only installed";
    return void (await check({ tarball, basePort: flags["base-port"] }));
  });
}
