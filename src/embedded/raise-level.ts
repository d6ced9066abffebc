/**
 * Raises the feature level of a folder that an earlier release has written, if its node is the only member. The lock of the folder
 * shows that no other node runs. But a guest of an earlier release may have to take over, which it cannot do at a higher level.
 * So the level rises only while the node has no such guest.
 */
import type { FeatureLevel } from "../base/ids.ts";
import { latestLevel } from "../machine/feature-level.ts";
import type { Logger } from "../node/logger.ts";
import type { Admission } from "../node/start-node.ts";
import { deferred } from "../platform/deferred.ts";
import { systemClock } from "../platform/system.ts";
import { pause } from "./sharing/greeting.ts";
import type { Guests } from "./sharing/guests.ts";

const timing = {
  /** The guests of a serving process that has just ended connect within this time: they retry at least once a second. */
  reconnectMs: 1500,
  /** After this time, a guest that has not named its level is assumed to run an earlier release. */
  silentMs: 4000,
  pollMs: 50,
  /** The interval while a guest holds the level back. */
  heldBackPollMs: 500,
} as const;

type Parts = {
  readonly node: Pick<Admission, "raiseLevel">;
  readonly guests: Pick<Guests, "releases">;
  readonly log: Logger;
  readonly folder: string;
  readonly level: FeatureLevel;
};

/** Resolves when the level is raised, or the log says why it is not. The wait for guests then continues until the thread ends. */
export function raiseLevel({ node, guests, log, folder, level }: Parts): Promise<void> {
  const decided = deferred<void>();
  const stays = `${folder} stays at feature level ${level} of ${latestLevel}, so newer calls fail with level-too-low`;

  async function waitForGuests(): Promise<void> {
    const startedAt = systemClock.now();
    for (; guests.releases !== "earlier"; await pause(timing.pollMs)) {
      const elapsedMs = systemClock.now() - startedAt;
      if (guests.releases === "current" && elapsedMs >= timing.reconnectMs) return;
      if (elapsedMs >= timing.silentMs) break;
    }
    log.warn(
      `${stays}: a process of an earlier release uses it. The level rises when that process has ended`,
    );
    decided.resolve();
    do await pause(timing.heldBackPollMs);
    while (!isCurrent());
  }
  const isCurrent = (): boolean => guests.releases === "current";

  async function raise(): Promise<void> {
    await waitForGuests();
    log.warn(
      (await node.raiseLevel())
        ? `raised the feature level of ${folder} from ${level} to ${latestLevel}: earlier releases can no longer open it`
        : `${stays}. To raise it, run \`rusty-boat cluster upgrade\` while the application runs`,
    );
  }

  raise().then(decided.resolve, decided.reject);
  return decided.promise;
}
