/** Reads the followers that cannot catch up from the leader's status. */

import type { SlowFollower } from "../machine/slowdown.ts";
import { type FeedMessage, statusOf } from "./reports/cluster-activity.ts";

export const findSlowFollowers = (messages: readonly FeedMessage[]): readonly SlowFollower[] =>
  messages.flatMap((message) => {
    const status = statusOf(message);
    return status?.role === "leader" ? status.slowFollowers : [];
  });
