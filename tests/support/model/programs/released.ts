/**
 * Loads the latest release, for programs with the feature "released worker" or with `releasedNodes`.
 * The release must be built first, so only the long tests and `verify recipes` use it.
 */
import { join } from "node:path";
import { buildRelease, releaseNames } from "../../../../scripts/shared/releases.ts";
import { must } from "../../../../src/base/assert.ts";
import { keysOfSecret } from "../../../../src/internal.ts";
import { latestLevel } from "../../../../src/machine/feature-level.ts";
import { wellKnownKeys } from "../../../../src/protocol/encryption.ts";
import { SecureChannels } from "../../../../src/protocol/secure-channels.ts";
import { storeDefinition } from "../../../../src/store/machine.ts";
import { library } from "./library.ts";

export const latestRelease = releaseNames.at(-1)!;

/** The code that one simulated process runs. */
export const ownBuild = {
  library,
  keysOfSecret,
  wellKnownKeys,
  SecureChannels,
  storeDefinition,
  latestLevel,
};
export type Build = typeof ownBuild;

let released: Build | undefined;

export async function loadRelease(): Promise<void> {
  released = await loadBuild(latestRelease);
}

export async function loadBuild(release: typeof latestRelease): Promise<Build> {
  const { tree } = await buildRelease(release);
  const load = (path: string) => import(join(tree, "src", path));
  return {
    library: await load("index.ts"),
    keysOfSecret: (await load("library/target.ts")).keysOfSecret,
    wellKnownKeys: (await load("protocol/encryption.ts")).wellKnownKeys,
    SecureChannels: (await load("protocol/secure-channels.ts")).SecureChannels,
    storeDefinition: (await load("store/machine.ts")).storeDefinition,
    latestLevel: (await load("machine/feature-level.ts")).latestLevel,
  };
}

export const releasedBuild = (): Build => must(released, "`loadRelease` has been called");
