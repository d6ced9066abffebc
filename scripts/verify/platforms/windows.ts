/**
 * The `verify platforms` check for Windows. Bun requires Wine 10, which runs in a separate root
 * folder with the C library from the same Debian release.
 */
import assert from "node:assert/strict";
import { copyFileSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { scripts, version } from "../../../package.json";
import { cache } from "../../shared/go-programs.ts";
import { installForeignNode, installOnce, unpackDebian } from "../../shared/installs.ts";
import { endPrograms } from "../../shared/processes.ts";
import { installPackage, type Machine, type Row, runJob, startCommand, startOn } from "./job.ts";
import { compileFor, createNamespaces, installBun, launcher, needNamespaces } from "./machines.ts";

const packages = [
  ...["base-files", "dash", "libc6", "libgcc-s1", "libunwind8", "liblzma5", "libz-mingw-w64"],
  ...["libwine", "wine", "wine64"],
];

/**
 * A command prefix that redirects output through a file, because Wine cannot pass a Linux pipe to a
 * Windows program.
 */
const throughFile = [
  "sh",
  "-c",
  'log=$(mktemp -p .); "$@" >"$log" 2>&1; code=$?; cat "$log"; exit $code',
  "sh",
];

/**
 * Sets up Wine's root folder, with the temporary folder and the cache mounted at their usual paths.
 * Returns the commands for running a Windows program and the Wine server.
 */
async function enterWine(root: string, folder: string, prefix: string) {
  const mounts = ["/dev", "/proc", tmpdir(), cache].map(
    (path) => `mkdir -p ${root}${path}; mount --rbind ${path} ${root}${path}`,
  );
  const inside = [
    ...(await createNamespaces(folder, mounts.join("\n"))),
    ...["env", `WINEPREFIX=${prefix}`, "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml="],
    ...["unshare", `--root=${root}`, `--wd=${folder}`],
  ];
  return {
    wine: [...throughFile, ...inside, "/usr/lib/wine/wine64"],
    server: [...inside, "/usr/lib/wine/wineserver64"],
  };
}

/** Starts the Wine server and calls `use`. Afterward, it kills the server and all its programs. */
async function withWine(
  root: string,
  { folder, prefix }: { readonly folder: string; readonly prefix: string },
  use: (wine: readonly string[]) => Promise<unknown>,
): Promise<void> {
  const { wine, server } = await enterWine(root, folder, prefix);
  const host = { folder, executable: [], runtimes: [] };
  const running = startOn(host, [...server, "--foreground", "--persistent"]);
  try {
    await use(wine);
  } finally {
    await running.exit("SIGINT");
  }
}

/** Creates the Wine prefix, which holds the C: drive and the registry, and returns its path. */
const createPrefix = (root: string): Promise<string> =>
  installOnce("wine-prefix", "nsenter", async (prefix) => {
    mkdirSync(prefix);
    writeFileSync(join(root, "etc/passwd"), "root:x:0:0::/root:/bin/sh\n");
    writeFileSync(join(root, "etc/hosts"), "127.0.0.1 localhost\n");
    // The package's install script, which is not run, would normally copy this file.
    const zlib = join(root, "usr/x86_64-w64-mingw32/lib/zlib1.dll");
    copyFileSync(zlib, join(root, "usr/lib/x86_64-linux-gnu/wine/x86_64-windows/zlib1.dll"));
    await withWine(root, { folder: prefix, prefix }, async (wine) => {
      const host = { folder: prefix, prefix: wine, executable: [], runtimes: [] };
      // Ignore the exit code. The last step of wineboot fails because the new prefix lacks zlib.
      await startOn(host, ["wineboot", "--init"]).exit();
      copyFileSync(zlib, join(prefix, "drive_c/windows/system32/zlib1.dll"));
      await startOn(host, ["cmd", "/c", "ver"]).output();
    });
    await endPrograms();
  });

/** Checks the behavior that is specific to Windows. */
async function checkDifferences(machine: Machine, node: string): Promise<void> {
  const pause = startCommand(machine, "cluster pause 1");
  assert.equal(await pause.exit(), 7, pause.text);
  assert.match(pause.text, /not-on-windows/);
  assert.match(await startCommand(machine, "client lock job -- cmd /c echo held").output(), /held/);
  assert.match(
    await startOn(machine, [node, launcher, "client", "get", "color"]).output(),
    /^blue/m,
  );
  // Run the start script through cmd.exe, as npm does.
  const line = scripts.start.replace(/.*&& /, "").replace(/cluster up.*/, "--version");
  writeFileSync(
    join(machine.folder, "start.cjs"),
    `require("node:child_process").spawnSync(${JSON.stringify(line)}, { shell: true, stdio: "inherit" })`,
  );
  assert.match(await startOn(machine, [node, "start.cjs"]).output(), RegExp(version));
}

export const windowsRow: Row = {
  title: "Windows in Wine: the executable, Node.js, Bun",
  async install() {
    await needNamespaces();
    const root = await unpackDebian("wine", { architecture: "amd64", packages });
    const node = join(await installForeignNode("win-x64"), "node.exe");
    const bun = await installBun("win32-x64");
    const prefix = await createPrefix(root);
    return async ({ tarball, basePort }) => {
      const file = await compileFor("win32-x64", bun);
      const folder = await installPackage(tarball, { "win32-x64": file });
      mkdirSync(join(folder, "dist"));
      symlinkSync(file, join(folder, "dist", "rusty-boat.exe"));
      await withWine(root, { folder, prefix }, (wine) => {
        const programs = { executable: [file], runtimes: [[node], [bun]] };
        const machine = { folder, prefix: wine, ...programs };
        return runJob(machine, basePort, () => checkDifferences(machine, node));
      });
    };
  },
};
