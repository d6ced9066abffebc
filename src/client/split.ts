/** Describes nodes that have split into separate clusters (see status/confirmed-leaders.ts). */
import type { NodeId } from "../base/ids.ts";

/** One of the stores that accept writes at the same time. `store` is null if it has no ID. */
export type SplitStore = {
  readonly store: string | null;
  readonly leader: NodeId;
  readonly voters: readonly number[];
  readonly revision: number | null;
};

export function explainSplit(stores: readonly SplitStore[]): string {
  const descriptions = stores.map(({ store, leader, voters, revision }) => {
    const name = store === null ? "a store without an id" : `store ${store}`;
    const members = voters.length === 1 ? "alone" : `with voters ${voters.join(", ")}`;
    return `node ${leader} leads ${name} ${members}, at revision ${revision ?? "unknown"}`;
  });
  return `the nodes have split into separate clusters that each accept writes: ${descriptions.join("; ")}`;
}

export const splitAdvice =
  "stop the node that started with an empty data folder, and replace it; if the clusters are meant to be separate, pass the addresses of only one";
