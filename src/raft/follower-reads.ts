/**
 * Linearizable reads on a follower (dissertation 6.4). The follower requests a read index from the
 * leader and answers its clients as soon as it has applied that index.
 *
 * One request covers all reads that arrived before the request was sent. A later read needs a new
 * request, because the earlier index could miss a write that completed before the read began (P27).
 *
 * The follower uses a late response even if it has already retried the request. That response
 * completes the reads covered by the original request. If late responses were discarded, no read
 * would ever succeed while the leader took longer than the retry interval to respond.
 */

import { addMs, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import type { ReadIndexResponse } from "./message.ts";
import type { FollowerReads, InflightRequests, RaftState, ReadId } from "./state.ts";
import { replicationLimits, send } from "./state.ts";

/**
 * Upper bound for the randomly chosen first request ID. With a random start, a late response to a
 * request sent before a restart cannot be mistaken for the response to a new request.
 */
const initialRequestIdMax = 2 ** 40;

/**
 * Sends one read index request for all pending reads, unless a request is already in flight. Called
 * once per batch of inputs.
 */
export function forwardReadsToLeader(state: RaftState): void {
  const { followerReads: reads } = state;
  if (reads.inflight === null && reads.pending.length === 0) return;
  const { role } = state;
  // This server has become the leader, so it confirms the reads itself in its next heartbeat round.
  if (role.kind === "leader") {
    role.reads.pending.push(
      ...drainReads(reads).map((readId) => ({ kind: "local", readId }) as const),
    );
    return;
  }
  const leader = role.kind === "follower" ? role.leader : null;
  const { inflight } = reads;
  const isObsolete =
    inflight !== null && (inflight.leader !== leader || inflight.term !== state.term);
  if (leader === null || isObsolete || hasTimedOut(state, inflight)) {
    state.effects.readsFailed.push(...drainReads(reads));
    return;
  }
  if (inflight === null) sendFirstRequest(state, leader);
  else if (state.now >= inflight.retryAt) retryRequest(state, inflight);
}

function sendFirstRequest(state: RaftState, leader: NodeId): void {
  const { followerReads, now, term } = state;
  const retryMs = replicationLimits.resendHeartbeats * state.settings.timing.heartbeatMs;
  const inflight = {
    leader,
    term,
    waitingSince: now,
    reads: [],
    retryAt: addMs(now, retryMs),
    retryMs,
  };
  followerReads.inflight = { ...inflight, lastId: 0 };
  sendReadIndexRequest(state, followerReads.inflight);
}

/**
 * Retries with backoff after a request or its response was lost or delayed. The new request also
 * covers reads that have arrived in the meantime.
 */
function retryRequest(state: RaftState, inflight: InflightRequests): void {
  inflight.retryMs = Math.min(inflight.retryMs * 2, state.settings.timing.electionMsMin);
  inflight.retryAt = addMs(state.now, inflight.retryMs);
  sendReadIndexRequest(state, inflight);
}

function sendReadIndexRequest(state: RaftState, inflight: InflightRequests): void {
  const { followerReads, settings, term } = state;
  if (followerReads.lastRequestId === 0)
    followerReads.lastRequestId = state.random.below(initialRequestIdMax);
  followerReads.lastRequestId += 1;
  const id = followerReads.lastRequestId;
  inflight.lastId = id;
  for (const readId of followerReads.pending) inflight.reads.push({ readId, requestId: id });
  followerReads.pending = [];
  const from = settings.me;
  const to = inflight.leader;
  send(state, { kind: "read-index-request", from, to, term, id });
}

/**
 * Returns whether the leader has taken too long to respond. The reads then fail, so that clients
 * can try another server.
 */
const hasTimedOut = (state: RaftState, inflight: InflightRequests | null): boolean =>
  inflight !== null &&
  state.now >= addMs(inflight.waitingSince, state.settings.timing.electionMsMax);

function drainReads(reads: FollowerReads): readonly ReadId[] {
  const readIds = [...(reads.inflight?.reads.map(({ readId }) => readId) ?? []), ...reads.pending];
  reads.inflight = null;
  reads.pending = [];
  return readIds;
}

export function onReadIndexResponse(state: RaftState, m: ReadIndexResponse): void {
  const { inflight } = state.followerReads;
  if (inflight === null || m.id > inflight.lastId || m.term !== inflight.term) return;
  const isCovered = ({ requestId }: { readonly requestId: number }): boolean => requestId <= m.id;
  const covered = inflight.reads.filter(isCovered);
  for (const { readId } of covered) state.effects.readsReady.push({ readId, index: m.index });
  inflight.reads = inflight.reads.slice(covered.length);
  if (covered.length > 0) inflight.waitingSince = state.now;
  if (inflight.reads.length === 0) state.followerReads.inflight = null;
}

/**
 * Returns when the in-flight read index request is due for a retry, or `noDeadline` if there is
 * none.
 */
export const readIndexRetryAt = (state: RaftState): Millis =>
  state.followerReads.inflight?.retryAt ?? noDeadline;
