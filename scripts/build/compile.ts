/**
 * Compiles src/main.ts into a standalone executable that embeds Bun, for any supported platform.
 */

import { chmodSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../shared/programs.ts";
import { startableOnMac } from "./mac-signature.ts";
import { buildLivePage, livePage } from "./pages.ts";

/**
 * The platforms that releases are built for. Each name consists of the operating system and CPU
 * architecture as Node.js spells them, plus the C library if it is not glibc.
 */
export const platforms = [
  ...(["linux-x64", "linux-arm64", "linux-x64-musl", "linux-arm64-musl"] as const),
  ...(["darwin-x64", "darwin-arm64", "win32-x64", "win32-arm64"] as const),
];
export type Platform = (typeof platforms)[number];

/**
 * Compiles the executable to `outfile`. Returns null on success, or the compiler's output on
 * failure.
 *
 * `platform` defaults to the current platform. When cross-compiling, Bun downloads the target's
 * runtime unless `runtime` gives the path to a local copy.
 */
export async function compileExecutable(
  outfile: string,
  platform?: Platform,
  runtime?: string,
): Promise<string | null> {
  await buildLivePage();
  // Use the running Bun executable, because Bun may not be on the PATH.
  const child = Bun.spawn(
    [
      ...[process.execPath, "build", "--compile"],
      ...(platform === undefined ? [] : [`--target=bun-${platform.replace("win32", "windows")}`]),
      ...(runtime === undefined ? [] : [`--compile-executable-path=${runtime}`]),
      ...["--minify-syntax", "--minify-whitespace", "--sourcemap=inline"],
      // Without these flags, every invocation spends 0.2 s parsing the code of all commands.
      ...["--bytecode", "--format=esm", "--splitting"],
      // The program must not read `.env` or `bunfig.toml` from its working directory.
      ...["--no-compile-autoload-dotenv", "--no-compile-autoload-bunfig"],
      // Embed the web UI, which src/gateway/server.ts serves.
      `--asset=${livePage}`,
      ...[join(root, "src", "main.ts"), `--outfile=${outfile}`],
    ],
    { cwd: root, stdin: "ignore", stdout: "pipe", stderr: "pipe" },
  );
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  if ((await child.exited) !== 0) return `${stdout}${stderr}`;
  const target = platform ?? `${process.platform}-${process.arch}`;
  if (target.startsWith("darwin")) {
    const built = readFileSync(outfile);
    const file = startableOnMac(built, target === "darwin-x64" ? "x64" : "arm64");
    if (file === null) return `${outfile} has no valid code signature, so macOS would not run it\n`;
    if (file !== built) writeFileSync(outfile, file);
  }
  chmodSync(outfile, 0o755);
  return null;
}
