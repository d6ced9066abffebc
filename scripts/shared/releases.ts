/** Builds released commits from this repository's history (see docs/reference/old-data.md). */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
} from "node:fs";
import { dirname, join } from "node:path";

const root = dirname(dirname(import.meta.dir));

/** The released commits, oldest first. */
export const releaseNames = [
  "c388a25",
  "f6f3598a",
  "10694993",
  "8616dc7d",
  "33629a68",
  "ea85b51c",
  "f4ce60a5",
  "b07268c6",
  "d64cebbd",
  "8238368c",
  "af227e35",
  "5338acee",
  "48e16b34",
  "fa4d823b",
  "4064b0b8",
] as const;
export type ReleaseName = (typeof releaseNames)[number];

/** The release whose programs must keep working. The data of all releases must keep opening. */
export const lastRelease: ReleaseName = releaseNames.at(-1)!;

const releasedCommits: Readonly<Record<ReleaseName, string>> = {
  c388a25: "c388a2582f688f96af4d092330c532bec61a268d",
  f6f3598a: "f6f3598a1e70e51123b8c9d5e0d5e37ecdc46ec5",
  "10694993": "106949933f623cdad70ea53967a91e80f1bb0d9f",
  "8616dc7d": "8616dc7daa8e64a918fd2c63e83decfca7c2d9ff",
  "33629a68": "33629a68fe315921472023869f3e48a3d0c2d851",
  ea85b51c: "ea85b51c9c391c110ed2fe5eee7ad7374bd9969d",
  f4ce60a5: "f4ce60a5cf5b7feb7f9bd6587a697f879b5eb864",
  b07268c6: "b07268c63e2112fbf3dc38f0a23da00664eba3a3",
  d64cebbd: "d64cebbdcb08170784dfb44dae46b3f1774fcd98",
  "8238368c": "8238368cf380c1f1dab8593afe8a16aa927c4ada",
  af227e35: "af227e357783cccdf500841d459f58b93a43d607",
  "5338acee": "5338acee11c57ea3bffc95381b3b1947e5d2782f",
  "48e16b34": "48e16b341bf3d579bab93d608e6563052809c79c",
  fa4d823b: "fa4d823b22513f35bf87d2e33efa9097b6ed469f",
  "4064b0b8": "4064b0b8a76a4cfa4e45763113ee8d8dd4853e0f",
};

export type Release = {
  /** The folder containing the commit's source tree. */
  readonly tree: string;
  readonly executable: string;
  /** The folder of the npm package, or null if the release has no library. */
  readonly library: string | null;
};

export function hasRelease(name: ReleaseName): boolean {
  if (Bun.which("git") === null) return false;
  const words = ["git", "cat-file", "-e", `${releasedCommits[name]}^{commit}`];
  return Bun.spawnSync(words, { cwd: root }).success;
}

/** Returns a file's contents as of a release. Call it only if `hasRelease` returns true. */
export const readReleasedFile = (name: ReleaseName, path: string): string =>
  `${Bun.spawnSync(["git", "show", `${releasedCommits[name]}:${path}`], { cwd: root }).stdout}`;

async function run(words: readonly string[], cwd: string): Promise<void> {
  const child = Bun.spawn([...words], { cwd, stdin: "ignore", stdout: "pipe", stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  if ((await child.exited) !== 0) throw new Error(`${words.join(" ")}: ${stdout}${stderr}`);
}

const readManifest = (folder: string) =>
  JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));

/** Returns true if this checkout has every dependency of `tree` installed at the same version. */
function hasDependenciesOf(tree: string): boolean {
  return Object.entries(readManifest(tree).dependencies).every(([name, version]) => {
    const installed = join(root, "node_modules", name);
    return existsSync(installed) && readManifest(installed).version === version;
  });
}

async function build(name: ReleaseName, tree: string): Promise<void> {
  const archive = join(tree, "source.tar");
  await run(["git", "archive", `--output=${archive}`, releasedCommits[name]], root);
  await run(["tar", "-xf", archive], tree);
  rmSync(archive);
  if (hasDependenciesOf(tree)) symlinkSync(join(root, "node_modules"), join(tree, "node_modules"));
  else await run([process.execPath, "install"], tree);
  const { scripts } = readManifest(tree);
  for (const script of ["build", "build:library"])
    if (script in scripts) await run([process.execPath, "run", script], tree);
}

/** Builds a release into `dist/released`, unless it has already been built. */
export async function buildRelease(name: ReleaseName): Promise<Release> {
  const tree = join(root, "dist", "released", name);
  if (!existsSync(tree)) {
    // Build in a temporary folder and rename it, so an interrupted build never looks complete.
    mkdirSync(dirname(tree), { recursive: true });
    const aside = mkdtempSync(`${tree}-`);
    try {
      await build(name, aside);
      if (!existsSync(tree)) renameSync(aside, tree);
    } finally {
      rmSync(aside, { recursive: true, force: true });
    }
  }
  const library = join(tree, "dist", "library");
  return {
    tree,
    executable: join(tree, "dist", "rusty-boat"),
    library: existsSync(library) ? library : null,
  };
}
