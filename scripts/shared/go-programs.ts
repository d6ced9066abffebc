/**
 * Builds programs from the Go module proxy once, and keeps them in the cache folder of the user: etcd and its command line. Without Go
 * or network, callers skip what needs the programs and print the reason.
 */
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { output, say } from "./programs.ts";

/** For programs that the scripts install. */
export const cache = join(process.env["XDG_CACHE_HOME"] ?? join(homedir(), ".cache"), "rusty-boat");

type GoPrograms = {
  readonly version: string;
  /** Packages by the name of the program. */
  readonly packages: Readonly<Record<string, string>>;
};

const etcd = {
  version: "v3.7.4",
  packages: { etcd: "go.etcd.io/etcd/server/v3", etcdctl: "go.etcd.io/etcd/etcdctl/v3" },
} as const satisfies GoPrograms;

export const etcdVersion = etcd.version.slice(1);

/** The folder with the programs `etcd` and `etcdctl`, or why they cannot be built. */
export type GoAvailability =
  | { readonly kind: "available"; readonly folder: string }
  | { readonly kind: "unavailable"; readonly reason: string };

const folder = join(cache, `etcd-${etcd.version}`);
export const isEtcdBuilt = (): boolean => existsSync(folder);

export async function prepareEtcd(): Promise<GoAvailability> {
  if (isEtcdBuilt()) return { kind: "available", folder };
  if (Bun.which("go") === null) return { kind: "unavailable", reason: "Go is not installed" };
  say(`building etcd ${etcd.version} in ${folder}: several minutes, once`);
  mkdirSync(cache, { recursive: true });
  // Several processes can build at the same time.
  const incomplete = mkdtempSync(`${folder}.`);
  try {
    await build(etcd, incomplete);
    if (!isEtcdBuilt()) renameSync(incomplete, folder);
    return { kind: "available", folder };
  } catch (error) {
    return { kind: "unavailable", reason: `cannot build etcd: ${String(error)}` };
  } finally {
    rmSync(incomplete, { recursive: true, force: true });
  }
}

async function build({ version, packages }: GoPrograms, folder: string): Promise<void> {
  const source = join(folder, "source");
  mkdirSync(source);
  writeFileSync(join(source, "go.mod"), "module programs\n");
  const imports = Object.values(packages).map((path) => `import _ "${path}"\n`);
  writeFileSync(
    join(source, "programs.go"),
    `//go:build programs\n\npackage programs\n\n${imports.join("")}`,
  );
  const go = (...words: string[]): Promise<string> => output(["go", "-C", source, ...words]);
  await go("get", ...Object.values(packages).map((path) => `${path}@${version}`));
  await go("mod", "tidy");
  for (const [name, path] of Object.entries(packages))
    await go("build", "-ldflags", "-s -w", "-o", join(folder, name), path);
  rmSync(source, { recursive: true });
}
