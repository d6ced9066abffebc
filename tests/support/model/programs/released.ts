/**
 * Loads the latest release, for programs with the feature "released worker" or with `releasedNodes`.
 * The release must be built first, so only the long tests and `verify recipes` use it.
 */
import { join } from "node:path";
import { buildRelease, releaseNames } from "../../../../scripts/shared/releases.ts";
import { must } from "../../../../src/base/assert.ts";
import { wellKnownKeys } from "../../../../src/protocol/encryption.ts";
import { SecureChannels } from "../../../../src/protocol/secure-channels.ts";
import { storeDefinition } from "../../../../src/store/machine.ts";
import { library } from "./library.ts";

export const latestRelease = releaseNames.at(-1)!;

/** The code that one simulated process runs. */
export const ownBuild = { library, wellKnownKeys, SecureChannels, storeDefinition };
export type Build = typeof ownBuild;

let released: Build | undefined;

export async function loadRelease(): Promise<void> {
  const { tree } = await buildRelease(latestRelease);
  const load = (path: string) => import(join(tree, "src", path));
  released = {
    library: await load("index.ts"),
    wellKnownKeys: (await load("protocol/encryption.ts")).wellKnownKeys,
    SecureChannels: (await load("protocol/secure-channels.ts")).SecureChannels,
    storeDefinition: (await load("store/machine.ts")).storeDefinition,
  };
}

export const releasedBuild = (): Build => must(released, "`loadRelease` has been called");
