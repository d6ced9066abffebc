/**
 * Builds Go programs once and caches them in the user's cache folder: etcd, etcdctl, and this
 * repository's own Go programs. If Go or the network is unavailable, callers skip the steps that
 * need these programs and print the reason.
 */
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { homedir } from "node:os";
import { basename, join } from "node:path";
import { output, say } from "./programs.ts";

/** The cache folder for programs that the scripts build or install. */
export const cache = join(process.env["XDG_CACHE_HOME"] || join(homedir(), ".cache"), "rusty-boat");

type GoPrograms = {
  readonly version: string;
  /** Maps each program's name to its Go package. */
  readonly packages: Readonly<Record<string, string>>;
};

const etcd = {
  version: "v3.7.4",
  packages: { etcd: "go.etcd.io/etcd/server/v3", etcdctl: "go.etcd.io/etcd/etcdctl/v3" },
} as const satisfies GoPrograms;

export const etcdVersion = etcd.version.slice(1);

/**
 * Either the folder containing the built programs (such as `etcd` and `etcdctl`), or the reason
 * they cannot be built.
 */
export type GoAvailability =
  | { readonly kind: "available"; readonly folder: string }
  | { readonly kind: "unavailable"; readonly reason: string };

const folder = join(cache, `etcd-${etcd.version}`);
export const isEtcdBuilt = (): boolean => existsSync(folder);

export const prepareEtcd = (): Promise<GoAvailability> =>
  buildOnce({ name: `etcd ${etcd.version}`, folder, duration: "several minutes" }, (target) =>
    build(etcd, target),
  );

/**
 * Builds the Go program in the repository folder `source`, unless an up-to-date build is cached.
 * The executable is named after the folder. `modules` lists its dependencies as PATH@VERSION.
 */
export function prepareGoProgram(
  source: string,
  modules: readonly string[] = [],
  duration = "up to a minute",
): Promise<GoAvailability> {
  const name = basename(source);
  const files = readdirSync(source).sort();
  const texts = files.map((file) => readFileSync(join(source, file), "utf8"));
  const hash = Bun.hash([...modules, ...texts].join("\0")).toString(16);
  const place = { name, folder: join(cache, `${name}-${hash}`), duration };
  return buildOnce(place, async (target) => {
    const copy = join(target, "source");
    cpSync(source, copy, { recursive: true });
    const go = (...words: string[]): Promise<string> => output(["go", "-C", copy, ...words]);
    await go("mod", "init", name);
    if (modules.length > 0) await go("get", ...modules);
    await go("mod", "tidy");
    await go("build", "-ldflags", "-s -w", "-o", join(target, name), ".");
    rmSync(copy, { recursive: true });
  });
}

async function buildOnce(
  { name, folder, duration }: Readonly<Record<"name" | "folder" | "duration", string>>,
  buildIn: (target: string) => Promise<void>,
): Promise<GoAvailability> {
  if (existsSync(folder)) return { kind: "available", folder };
  if (Bun.which("go") === null) return { kind: "unavailable", reason: "Go is not installed" };
  say(`building ${name} in ${folder}: ${duration}, once`);
  mkdirSync(cache, { recursive: true });
  // Build in a unique temporary folder, because other processes may be building concurrently.
  const incomplete = mkdtempSync(`${folder}.`);
  try {
    await buildIn(incomplete);
    if (!existsSync(folder)) renameSync(incomplete, folder);
    return { kind: "available", folder };
  } catch (error) {
    return { kind: "unavailable", reason: `cannot build ${name}: ${String(error)}` };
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
