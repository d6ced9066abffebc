/**
 * A store's lineage: how and when it began, and where its members have run. Feature level 7 records
 * these facts, so that two stores at the same addresses can be told apart without guessing
 * (client/stores/store-verdict.ts). store/identity.ts keeps the record up to date.
 */
import type { NodeId } from "../base/ids.ts";
import { array, node, nullable, oneOf, optional, struct, text, uint } from "../protocol/schema.ts";

const originKinds = { founded: 0, restored: 1, recovered: 2 } as const;

export type Origin = {
  readonly kind: keyof typeof originKinds;
  /** The wall-clock time on the machine that gave the store its ID. */
  readonly unixMs: number;
  /**
   * Set from feature level 10 if an operator has restored the store, rather than `restoreIfEmpty`.
   * Like a recovered store, it then does not give way to the old members.
   */
  readonly by?: "operator" | undefined;
};

export type MemberAddress = { readonly id: NodeId; readonly address: string };

export type Lineage = {
  /** Null if the store began below feature level 7. */
  readonly origin: Origin | null;
  /** The addresses of present and former members, in the order in which they first appeared. */
  readonly members: readonly MemberAddress[];
};

export const noLineage: Lineage = { origin: null, members: [] };

const membersMax = 32;

/**
 * Adds the members that are not on record yet. If the record is full, the oldest addresses are
 * dropped, except for the first. That one is the founder's, where a successor is most likely to run.
 */
export function withMembers(lineage: Lineage, members: readonly MemberAddress[]): Lineage {
  const isNew = ({ id, address }: MemberAddress): boolean =>
    !lineage.members.some((known) => known.id === id && known.address === address);
  const all = [...lineage.members, ...members.filter(isNew)];
  all.splice(1, Math.max(0, all.length - membersMax));
  return { ...lineage, members: all };
}

export const lineageSchema = struct({
  origin: nullable(
    struct({ kind: oneOf(originKinds), unixMs: uint, by: optional(oneOf({ operator: 0 })) }),
  ),
  members: array(struct({ id: node, address: text }), membersMax),
});
