/** Finds Valkey and installs BullMQ, for the measurements that compare with them. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../shared/cluster.ts";
import { cache } from "../shared/go-programs.ts";
import { output, say } from "../shared/programs.ts";

export const bullmqPackage = "bullmq@6.9.14";
const packages = [bullmqPackage, "ioredis@6.2.0"];

/** Returns the reason why Valkey cannot be started, or null if it can. */
export const valkeyProblem = (): string | null =>
  Bun.which("valkey-server") === null
    ? "valkey-server is not on the PATH; install the package valkey-server (Debian, conda-forge)"
    : null;

/** Returns the command line of a Valkey server that syncs every write to a new temporary folder. */
export const valkeyWords = (ip: string, port: number): string[] => [
  ...["valkey-server", "--bind", ip, "--port", `${port}`, "--dir", temporaryFolder()],
  ...["--save", "", "--appendonly", "yes", "--appendfsync", "always", "--loglevel", "warning"],
];

/** `module` is the path from which `createRequire` finds BullMQ and ioredis. */
type BullmqAvailability =
  | { readonly kind: "available"; readonly module: string }
  | { readonly kind: "unavailable"; readonly reason: string };

/** Checks that Valkey is installed, and installs BullMQ in the cache folder if it is missing. */
export async function prepareBullmq(): Promise<BullmqAvailability> {
  const reason = valkeyProblem();
  if (reason !== null) return { kind: "unavailable", reason };
  const folder = join(cache, packages.join("-"));
  if (!existsSync(join(folder, "node_modules", "bullmq"))) {
    say(`installing ${packages.join(" ")} in ${folder}`);
    try {
      await output(["npm", "install", "--prefix", folder, "--ignore-scripts", ...packages]);
    } catch (error) {
      return { kind: "unavailable", reason: `cannot install BullMQ: ${String(error)}` };
    }
  }
  return { kind: "available", module: join(folder, "package.json") };
}
