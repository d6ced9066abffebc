/**
 * Decides whether a server has had the cluster's data. Until then, its state machine is empty or holds
 * an arbitrarily early part of the log, so the server answers no stale read, watch or backup's query.
 */
import { type LogIndex, noIndex } from "../base/ids.ts";
import { isVoter } from "../raft/membership.ts";
import type { RaftState } from "../raft/state.ts";

/**
 * Returns true if the server has applied everything that was committed before it became a member.
 * This follows from the log alone, so it also holds after a restart without a quorum.
 *
 * An initial member has missed nothing, because a new cluster waits for all of them
 * (identity-handshake.ts). If it has applied no entry, however, its disk may have been wiped.
 */
export function hasHadData({ membership, settings }: RaftState, applied: LogIndex): boolean {
  if (applied === noIndex) return false;
  const configuration = membership.configurationAt(applied);
  return isVoter(configuration, settings.me) || configuration.learners.includes(settings.me);
}
