/**
 * Raises the feature level of a data folder that was written by an earlier release, if its node is
 * the cluster's only member.
 *
 * The folder's lock proves that no other node is running. However, another process that shares the
 * node may be running an earlier release. If the level were raised, that process would be unable to
 * take over the node. The level is therefore only raised while no such process is connected.
 *
 * The node reaches the previous release's level by itself, and refuses a raise that would turn
 * existing keys into cache entries (replica/level-keeper.ts).
 */

import type { FeatureLevel } from "../base/ids.ts";
import { cacheLevel, latestLevel } from "../machine/feature-level.ts";
import type { Logger } from "../node/logger.ts";
import type { Admission } from "../node/start-node.ts";
import { cachesPrefix } from "../operations/cache-keys.ts";
import { channelsPrefix } from "../operations/channel-keys.ts";
import { systemClock } from "../platform/system.ts";
import { pause } from "./sharing/greeting.ts";
import type { Guests } from "./sharing/guests.ts";

const timing = {
  /**
   * How long to wait for the clients of a previous serving process to reconnect. They retry at
   * least once a second.
   */
  reconnectMs: 1500,
  /**
   * A client that has not reported its feature level after this long is assumed to run an earlier
   * release.
   */
  silentMs: 4000,
  pollMs: 50,
  /**
   * The polling interval to use while a client running an earlier release is blocking the feature
   * level upgrade.
   */
  heldBackPollMs: 500,
} as const;

type Parts = {
  readonly node: Pick<Admission, "raiseLevel">;
  readonly guests: Pick<Guests, "releases">;
  readonly log: Logger;
  readonly folder: string;
  readonly level: FeatureLevel;
};

/**
 * Raises the feature level. Resolves once the level has been raised, or after logging a warning
 * that explains why it cannot be raised. If the reason is that a client runs an earlier release,
 * the function keeps waiting in the background and raises the level after that client exits.
 */
export function raiseLevel({ node, guests, log, folder, level }: Parts): Promise<void> {
  const decided = Promise.withResolvers<void>();
  const stays = `${folder} stays below feature level ${latestLevel}, so it lacks the features and fixes of that level`;

  async function waitForGuests(): Promise<void> {
    const startedAt = systemClock.now();
    for (; guests.releases !== "earlier"; await pause(timing.pollMs)) {
      const elapsedMs = systemClock.now() - startedAt;
      if (guests.releases === "current" && elapsedMs >= timing.reconnectMs) return;
      if (elapsedMs >= timing.silentMs) break;
    }
    log.warn(
      `${stays}: a process running an earlier release is using it. The level will be raised after that process exits`,
    );
    decided.resolve();
    do await pause(timing.heldBackPollMs);
    while (!isCurrent());
  }
  const isCurrent = (): boolean => guests.releases === "current";

  async function raise(): Promise<void> {
    await waitForGuests();
    const messages = {
      raised: `raised the feature level of ${folder} from ${level} to ${latestLevel}: earlier releases can no longer open it`,
      "reserved-keys": `${folder} stays below feature level ${cacheLevel}, so newer calls fail with level-too-low: it has keys under "${cachesPrefix}" or "${channelsPrefix}", which that level reserves. Move or delete these keys, and restart`,
      "timed-out": `${stays}. To raise it, run \`rusty-boat cluster upgrade\` while the application is running`,
    };
    log.warn(messages[await node.raiseLevel()]);
  }

  raise().then(decided.resolve, decided.reject);
  return decided.promise;
}
