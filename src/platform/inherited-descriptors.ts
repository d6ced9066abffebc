/**
 * Finds the file descriptors above 2 that this process has inherited, such as the pipe behind
 * `<(…)`. Bun sets close-on-exec on them, so they look like our own as soon as we open a file. Only
 * Linux shows enough to tell them from the runtime's descriptors, so none are found elsewhere.
 */
import { fstatSync, readdirSync, readlinkSync, statSync } from "node:fs";

const folder = "/proc/self/fd";

let inherited: readonly number[] = [];

/** Records the inherited descriptors. Call this function before opening any file or socket. */
export function recordInheritedDescriptors(): void {
  try {
    inherited = readdirSync(folder).map(Number).filter(isInherited);
  } catch {
    // This system has no /proc.
  }
}

function isInherited(descriptor: number): boolean {
  if (descriptor <= 2) return false;
  try {
    const target = readlinkSync(`${folder}/${descriptor}`);
    // If the parent has opened an IPC channel, the socket belongs to the runtime.
    if (target.startsWith("socket:")) return process.send === undefined;
    return !target.startsWith("anon_inode:");
  } catch {
    // The descriptor is already closed. It is the one that was opened to list the folder.
    return false;
  }
}

/**
 * Returns the inherited descriptors, except those that refer to the file or pipe at `withheldPath`.
 * Inodes are compared, because a descriptor can have duplicates and many paths.
 */
export function inheritedDescriptors(withheldPath?: string): readonly number[] {
  if (withheldPath === undefined || inherited.length === 0) return inherited;
  const withheld = statSync(withheldPath, { bigint: true, throwIfNoEntry: false });
  return inherited.filter((descriptor) => {
    const { dev, ino } = fstatSync(descriptor, { bigint: true });
    return dev !== withheld?.dev || ino !== withheld.ino;
  });
}

/**
 * Returns the descriptors that a command refers to: as a path such as `/dev/fd/63` in its arguments
 * or the environment, or as a redirection such as `<&3` in its arguments.
 */
export function namedDescriptors(argv: readonly string[]): readonly number[] {
  const text = [...argv, ...Object.values(process.env)].join(" ");
  const paths = text.match(/(?<=\/(?:dev|proc\/self)\/fd\/)\d+/g) ?? [];
  const redirections = argv.join(" ").match(/(?<=[<>]&)\d+/g) ?? [];
  return [...paths, ...redirections].map(Number);
}
