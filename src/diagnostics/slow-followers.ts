/** Reads the followers that cannot catch up from the leader's status (replica/describe.ts). */
import { getField, parseSexp, type Sexp } from "../base/sexpr.ts";
import { type FeedMessage, statusOf } from "../client/status/cluster-activity.ts";
import type { SlowFollower } from "../machine/slowdown.ts";

export const findSlowFollowers = (messages: readonly FeedMessage[]): readonly SlowFollower[] =>
  messages.flatMap((message) => {
    if (message.activity === null || statusOf(message)?.role !== "leader") return [];
    const rows = getField(parseSexp(message.activity.status), "slow-followers") ?? [];
    return rows.flatMap((row) => parseRow(row) ?? []);
  });

function parseRow(row: Sexp): SlowFollower | null {
  const [node, received, written] = row.kind === "list" ? row.items : [];
  if (node?.kind !== "integer" || received?.kind !== "integer" || written?.kind !== "integer")
    return null;
  return {
    node: node.value,
    receivedBytesPerSecond: received.value,
    writtenBytesPerSecond: written.value,
  };
}
