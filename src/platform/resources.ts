/** Determines how much memory, CPU time and disk space are available to this process. */
import { existsSync, readFileSync, type StatsFs, statfsSync } from "node:fs";
import { readdir, stat, statfs } from "node:fs/promises";
import { totalmem } from "node:os";
import { dirname, join } from "node:path";

/** Returns true if this process runs in a container of Docker, Podman, Kubernetes or ECS. */
export const isInContainer = (root = "/", variables = process.env): boolean =>
  [".dockerenv", "run/.containerenv"].some((file) => existsSync(join(root, file))) ||
  ["KUBERNETES_SERVICE_HOST", "ECS_CONTAINER_METADATA_URI_V4"].some((name) => name in variables);

/**
 * Returns the lowest memory limit of the process's cgroup and its ancestors, or the machine's total
 * memory if that is lower. Tests pass a different `root`.
 *
 * A container cannot see the folders of its ancestors, such as an ECS task. Cgroup v1 reports their
 * limit in `memory.stat`, but cgroup v2 does not report it at all.
 */
export function memoryLimitBytes(root = "/"): number {
  const inherited = cgroupFolders("memory", root).map(({ folder }) => {
    const statistics = readOrEmpty(join(folder, "memory.stat"));
    return Number(/^hierarchical_memory_limit (\d+)$/m.exec(statistics)?.[1]);
  });
  return Math.min(visibleMemoryLimitBytes(root), ...inherited.filter((bytes) => bytes > 0));
}

/** Returns `memoryLimitBytes` if a cgroup sets it, or null if it is the machine's total memory. */
export function containerMemoryBytes(root = "/"): number | null {
  const bytes = memoryLimitBytes(root);
  return bytes < totalmem() ? bytes : null;
}

/** Like `memoryLimitBytes`, but without the limits of ancestors whose folders are hidden. */
export function visibleMemoryLimitBytes(root = "/"): number {
  const limits = cgroupFolders("memory", root).flatMap(({ folder, isVersion2 }) => {
    // `memory.high` counts as a limit too. Above it, the kernel throttles the process so heavily
    // that it misses heartbeats.
    const files = isVersion2 ? ["memory.max", "memory.high"] : ["memory.limit_in_bytes"];
    return files.map((file) => Number(readOrEmpty(join(folder, file))));
  });
  return Math.min(totalmem(), ...limits.filter((bytes) => bytes > 0));
}

/**
 * Returns the number of times that the kernel has throttled this process's cgroup, or an ancestor
 * cgroup, for exceeding its CPU quota. Always 0 if there is no CPU quota.
 */
export function countCpuThrottles(root = "/"): number {
  let count = 0;
  for (const { folder } of cgroupFolders("cpu", root))
    count += Number(/^nr_throttled (\d+)$/m.exec(readOrEmpty(join(folder, "cpu.stat")))?.[1] ?? 0);
  return count;
}

type CgroupFolder = { readonly folder: string; readonly isVersion2: boolean };

/**
 * Returns the folders of the process's cgroup and of all its ancestors, including the root cgroup.
 * The root matters in a container, where the process's own cgroup may be mounted at the root even
 * though /proc reports a longer path.
 */
function cgroupFolders(controller: "memory" | "cpu", root: string): readonly CgroupFolder[] {
  return readOrEmpty(join(root, "proc/self/cgroup"))
    .split("\n")
    .flatMap((line) => {
      const [, controllers, path = "/"] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? [];
      const isVersion2 = controllers === "";
      if (!isVersion2 && controllers?.split(",").includes(controller) !== true) return [];
      const mount = join(root, "sys/fs/cgroup", isVersion2 ? "" : controller);
      return withAncestors(path).map((group) => ({ folder: join(mount, group), isVersion2 }));
    });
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
  /** Free space in bytes, or Infinity if the file system does not report it. */
  readonly freeBytes: number;
  readonly fileBytes: ReadonlyMap<string, number>;
};

/**
 * Returns the free bytes from a `statfs` result, or Infinity if the file system does not report its
 * size.
 *
 * Linux counts blocks in units of `frsize`, which on FUSE can be smaller than `bsize`.
 */
export const freeBytesOf = (space: Pick<StatsFs, "bavail" | "frsize" | "blocks">): number =>
  space.blocks === 0 ? Number.POSITIVE_INFINITY : space.bavail * space.frsize;

/**
 * Returns the free space in a folder, or Infinity if it is unknown. Unlike `measureFolder`, this
 * call blocks.
 */
export function measureFreeBytes(folder: string): number {
  try {
    return freeBytesOf(statfsSync(folder));
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** File system magic numbers, as reported in the `type` field of `statfs`. */
const fileSystemTypes = { ext4: 0xef53, xfs: 0x58465342, overlay: 0x794c7630 } as const;

/**
 * Returns true if the `statfs` result describes a file system that overwrites data in place, as
 * opposed to a copy-on-write file system.
 *
 * For overlayfs, `type` does not reveal the underlying file system. However, the other fields come
 * from that file system, and they are enough to recognize copy-on-write: Btrfs reports zero inodes,
 * and ZFS reports its record size (128 KiB by default) as the block size.
 */
function isInPlaceFileSystem({
  type,
  files,
  bsize,
}: Pick<StatsFs, "type" | "files" | "bsize">): boolean {
  if (type === fileSystemTypes.overlay) return !(files === 0 || bsize > 4096);
  return type === fileSystemTypes.ext4 || type === fileSystemTypes.xfs;
}

/**
 * Returns true if the folder is known to be on a disk-based file system that overwrites data in
 * place instead of using copy-on-write.
 */
export function overwritesInPlace(folder: string): boolean {
  try {
    return process.platform === "linux" && isInPlaceFileSystem(statfsSync(folder));
  } catch {
    return false;
  }
}

/**
 * Returns the free space in a folder and the sizes of the selected files. The file system calls run
 * in the thread pool, so a hung disk does not block the caller.
 */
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
