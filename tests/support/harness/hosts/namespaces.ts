/** Runs programs in private namespaces, where they can create hosts (see hosts.ts). */
import { lacks } from "../skip.ts";

/**
 * The command prefix that runs a program in new namespaces. All of its processes are killed when it
 * exits.
 */
export const inNamespaces: readonly string[] = [
  ...["unshare", ...(process.getuid?.() === 0 ? [] : ["--map-root-user"])],
  ...["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child=KILL"],
];

/** Returns why hosts cannot be created, or null if they can. */
function findProblem(): string | null {
  const script = "ip link add dev one type veth peer name two && ip link add dev hub type bridge";
  try {
    const { success, stderr } = Bun.spawnSync([...inNamespaces, "sh", "-c", script]);
    return success ? null : stderr.toString().trim();
  } catch (error) {
    return `${error}`;
  }
}

export function lacksNamespaces(): boolean {
  const problem = findProblem();
  return lacks(`network namespaces (${problem})`, problem === null);
}
