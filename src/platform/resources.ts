/** How much memory and disk space this machine gives a process. */
import { readFileSync, type StatsFs, statfsSync } from "node:fs";
import { readdir, stat, statfs } from "node:fs/promises";
import { totalmem } from "node:os";
import { dirname, join } from "node:path";

/** The lowest limit of the process's cgroup and its ancestors, otherwise the memory of the machine. Tests pass another `root`. */
export function memoryLimitBytes(root = "/"): number {
  const limits = readOrEmpty(join(root, "proc/self/cgroup"))
    .split("\n")
    .flatMap((line) => {
      const [, controllers, path = "/"] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? [];
      const isVersion2 = controllers === "";
      if (!isVersion2 && controllers?.split(",").includes("memory") !== true) return [];
      const mount = join(root, "sys/fs/cgroup", isVersion2 ? "" : "memory");
      // Above `memory.high`, the kernel slows the process down until it misses its heartbeats.
      const files = isVersion2 ? ["memory.max", "memory.high"] : ["memory.limit_in_bytes"];
      // In a container, the mount can be the cgroup itself, whatever the path says.
      return withAncestors(path).flatMap((group) =>
        files.map((file) => Number(readOrEmpty(join(mount, group, file)))),
      );
    });
  return Math.min(totalmem(), ...limits.filter((bytes) => bytes > 0));
}

const withAncestors = (path: string): readonly string[] =>
  dirname(path) === path ? [path] : [path, ...withAncestors(dirname(path))];

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}

export type FolderSpace = {
  /** Infinite if the file system does not tell. */
  readonly freeBytes: number;
  readonly fileBytes: ReadonlyMap<string, number>;
};

/** Linux counts blocks of `frsize` bytes, which FUSE can set below `bsize`. Only newer runtimes report it. */
export const freeBytesOf = (
  space: Pick<StatsFs, "bavail" | "bsize" | "blocks"> & { readonly frsize?: number },
): number =>
  space.blocks === 0 ? Number.POSITIVE_INFINITY : space.bavail * (space.frsize || space.bsize);

/** Like `measureFolder` for the free space alone, but it blocks. */
export function measureFreeBytes(folder: string): number {
  try {
    return freeBytesOf(statfsSync(folder));
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Values of `statfs`. */
const fileSystemTypes = { ext4: 0xef53, xfs: 0x58465342, overlay: 0x794c7630 } as const;

/**
 * overlayfs reports its own type, but the other fields are those of the file system below it. Btrfs reports no inodes there, and ZFS
 * its record size, by default 128 KiB, as the block size. Both copy on write.
 */
function isInPlaceFileSystem({
  type,
  files,
  bsize,
}: Pick<StatsFs, "type" | "files" | "bsize">): boolean {
  if (type === fileSystemTypes.overlay) return !(files === 0 || bsize > 4096);
  return type === fileSystemTypes.ext4 || type === fileSystemTypes.xfs;
}

/** Whether the folder is known to be on a disk whose file system does not copy on write. */
export function overwritesInPlace(folder: string): boolean {
  try {
    return process.platform === "linux" && isInPlaceFileSystem(statfsSync(folder));
  } catch {
    return false;
  }
}

/** The free space in a folder, and the sizes of some of its files. It uses the thread pool, so a disk that hangs does not block the caller. */
export async function measureFolder(
  folder: string,
  selectFiles: (names: readonly string[]) => readonly string[],
): Promise<FolderSpace> {
  const fileBytes = new Map<string, number>();
  try {
    const freeBytes = freeBytesOf(await statfs(folder));
    for (const name of selectFiles(await readdir(folder)))
      fileBytes.set(name, (await stat(join(folder, name)).catch(() => null))?.size ?? 0);
    return { freeBytes, fileBytes };
  } catch {
    return { freeBytes: Number.POSITIVE_INFINITY, fileBytes };
  }
}
