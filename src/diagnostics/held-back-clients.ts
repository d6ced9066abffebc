/** Reads the clients that were recently held back from the nodes' statuses. */
import { parseSexp } from "../base/sexpr.ts";
import { type FeedMessage, statusOf } from "../client/status/cluster-activity.ts";
import { type HeldBackClient, heldBackOfStatus } from "../machine/held-back.ts";

export const findHeldBackClients = (messages: readonly FeedMessage[]): readonly HeldBackClient[] =>
  messages.flatMap((message) => {
    const node = statusOf(message)?.id;
    if (message.activity === null || node === undefined) return [];
    return heldBackOfStatus(parseSexp(message.activity.status)).map((client) => ({ node, client }));
  });
