/** Reads the clients that were recently held back from the nodes' statuses. */

import type { HeldBackClient } from "../machine/held-back.ts";
import { type FeedMessage, statusOf } from "./reports/cluster-activity.ts";

export const findHeldBackClients = (messages: readonly FeedMessage[]): readonly HeldBackClient[] =>
  messages.flatMap((message) => {
    const status = statusOf(message);
    return status?.heldBackClients.map((client) => ({ node: status.id, client })) ?? [];
  });
