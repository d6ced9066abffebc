/** Reads the followers that cannot catch up from the leader's status. */
import { type FeedMessage, statusOf } from "../client/status/cluster-activity.ts";
import type { SlowFollower } from "../machine/slowdown.ts";

export const findSlowFollowers = (messages: readonly FeedMessage[]): readonly SlowFollower[] =>
  messages.flatMap((message) => {
    const status = statusOf(message);
    return status?.role === "leader" ? status.slowFollowers : [];
  });
