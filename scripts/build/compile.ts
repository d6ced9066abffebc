/** Compiles src/main.ts into an executable, which contains Bun, for this or for another platform. */

import { chmodSync } from "node:fs";
import { join } from "node:path";
import { root } from "../shared/programs.ts";
import { buildLivePage, livePage } from "./pages.ts";

/** The platforms of releases: operating system and processor as Node.js names them, and the C library if it is not glibc. */
export const platforms = [
  ...(["linux-x64", "linux-arm64", "linux-x64-musl", "linux-arm64-musl"] as const),
  ...(["darwin-x64", "darwin-arm64", "win32-x64", "win32-arm64"] as const),
];
export type Platform = (typeof platforms)[number];

/**
 * Returns null, or the output of the compiler if it failed. For another platform, Bun downloads its runtime, unless `runtime` is
 * the path of it. Default: this platform.
 */
export async function compileExecutable(
  outfile: string,
  platform?: Platform,
  runtime?: string,
): Promise<string | null> {
  await buildLivePage();
  // The current bun executable, which need not be on the PATH.
  const child = Bun.spawn(
    [
      ...[process.execPath, "build", "--compile"],
      ...(platform === undefined ? [] : [`--target=bun-${platform.replace("win32", "windows")}`]),
      ...(runtime === undefined ? [] : [`--compile-executable-path=${runtime}`]),
      ...["--minify-syntax", "--minify-whitespace", "--sourcemap=inline"],
      // Otherwise each command begins with 0.2 s in which it parses the code of all commands.
      ...["--bytecode", "--format=esm", "--splitting"],
      // The program must not read `.env` or `bunfig.toml` from its working directory.
      ...["--no-compile-autoload-dotenv", "--no-compile-autoload-bunfig"],
      // See src/gateway/server.ts.
      `--asset=${livePage}`,
      ...[join(root, "src", "main.ts"), `--outfile=${outfile}`],
    ],
    { cwd: root, stdin: "ignore", stdout: "pipe", stderr: "pipe" },
  );
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  if ((await child.exited) !== 0) return `${stdout}${stderr}`;
  chmodSync(outfile, 0o755);
  return null;
}
