/**
 * Client sessions (dissertation 6.3): a request that is sent twice takes effect once. A session caches the replies to
 * its writes until the client acknowledges them. What is cached and when sessions expire depends only on the log and on
 * cluster time, never on a replica's own clock.
 *
 * A client that ends does not acknowledge its last replies, and they can contain values that a transaction has read. So
 * the size of cached replies is limited, per session and in total. A retry whose reply was deleted because of that gets
 * `already-acknowledged`: it is not applied again, but the client does not learn the result.
 */
import { assert } from "../base/assert.ts";
import { idLimits, type LogIndex, type Millis } from "../base/ids.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import { type Reply, type SessionId, storeLimits } from "./command.ts";

export type Session = {
  readonly kind: "session";
  readonly id: SessionId;
  /** Cluster time of the last request or of the registration. */
  lastUsed: Millis;
  /** Replies below this sequence are no longer cached: the client has acknowledged them, or `deleteOldReplies` has deleted them. */
  acknowledged: number;
  /** Cached replies to writes, by sequence. */
  readonly replies: SequentialMap<Reply>;
  /** Approximate size of `replies`, see replyBytes(). */
  replyBytes: number;
};

export type SessionLimits = {
  readonly sessionsMax: number;
  readonly sessionWindow: number;
  readonly sessionIdleMs: number;
  readonly sessionReplyBytesMax: number;
  readonly replyBytesMax: number;
};

export type Sessions = {
  limits: SessionLimits;
  /** Ordered by last use, the least recently used session first. */
  readonly byId: Map<SessionId, Session>;
  /** The last session in `byId`, which need not be moved to the end when it is used again; 0: none. */
  lastUsedId: SessionId;
  /** Approximate size of the cached replies of all sessions. */
  replyBytes: number;
  /** Sessions that were registered in this process. Not part of the replicated state. */
  registrations: number;
};

/**
 * After this many registrations, every session shrinks its map of replies. A map grows with the writes in flight, and would
 * stay large after its client has ended.
 */
const shrinkInterval = 256;

export const createSessions = (sessionLimits: SessionLimits = storeLimits): Sessions => ({
  limits: sessionLimits,
  byId: new Map(),
  lastUsedId: 0,
  replyBytes: 0,
  registrations: 0,
});

/** The index of the registering entry becomes the session id, so ids are unique. */
export function registerSession(sessions: Sessions, index: LogIndex, time: Millis): SessionId {
  assert(!sessions.byId.has(index), "each log index registers at most one session");
  removeExpired(sessions, time);
  sessions.registrations += 1;
  if (sessions.registrations % shrinkInterval === 0)
    for (const { replies } of sessions.byId.values()) replies.shrink();
  while (sessions.byId.size >= sessions.limits.sessionsMax) evictLeastRecentlyUsed(sessions);
  sessions.byId.set(index, createSession({ id: index, lastUsed: time, acknowledged: 1 }));
  sessions.lastUsedId = index;
  return index;
}

export const createSession = (
  parts: Pick<Session, "id" | "lastUsed" | "acknowledged">,
): Session => ({
  kind: "session",
  ...parts,
  replies: new SequentialMap(),
  replyBytes: 0,
});

export type SessionRequest = {
  readonly session: SessionId;
  readonly sequence: number;
  readonly acknowledged: number;
};

export type RequestLookup =
  /** No reply is cached, so the request must be executed: it is new, or it is a retry of a read that goes through the log. */
  | Session
  /** The request must not be executed; this is the reply. */
  | { readonly kind: "reply"; readonly reply: Reply };

/** Decides whether a request must be executed. Updates the session's last use and drops acknowledged replies. */
export function lookupRequest(
  sessions: Sessions,
  request: SessionRequest,
  time: Millis,
): RequestLookup {
  const session = sessions.byId.get(request.session);
  if (session === undefined) return sessionUnknown;
  if (isExpired(sessions, session, time)) {
    removeSession(sessions, session);
    return sessionUnknown;
  }
  touchSession(sessions, session, time);
  acknowledge(sessions, session, request.acknowledged);
  if (request.sequence < session.acknowledged) return alreadyAcknowledged;
  // The highest sequence is refused: `deleteOldReplies` could set `acknowledged` to `sequence + 1`, which would not fit
  // the 48 bits that a snapshot has for it.
  if (request.sequence === idLimits.uint48Max) return windowExceeded;
  if (request.sequence >= session.acknowledged + sessions.limits.sessionWindow)
    return windowExceeded;
  const reply = session.replies.get(request.sequence);
  return reply === null ? session : { kind: "reply", reply };
}

/** Caches the reply to a write for retries. */
export function cacheReply(
  sessions: Sessions,
  session: Session,
  sequence: number,
  reply: Reply,
): void {
  assert(sequence >= session.acknowledged, "an acknowledged reply is not cached");
  const bytes = replyBytes(reply);
  const isTooLarge =
    bytes > replyBytesMin && session.replyBytes + bytes > sessions.limits.sessionReplyBytesMax;
  addReply(sessions, session, sequence, isTooLarge ? deletedReply : reply);
  if (sessions.replyBytes > sessions.limits.replyBytesMax) deleteOldReplies(sessions);
}

export function addReply(
  sessions: Sessions,
  session: Session,
  sequence: number,
  reply: Reply,
): void {
  const bytes = replyBytes(reply);
  session.replies.add(sequence, reply);
  session.replyBytes += bytes;
  sessions.replyBytes += bytes;
}

const replyBytesMin = 64;

/** Approximate size of a reply. */
export function replyBytes(reply: Reply): number {
  let bytes = replyBytesMin;
  if (reply.kind === "found") bytes += reply.value.length;
  else if (reply.kind === "transacted") for (const one of reply.replies) bytes += replyBytes(one);
  else if (reply.kind === "listed") {
    for (const { key, value } of reply.items)
      bytes += replyBytesMin + key.length + (value?.length ?? 0);
  }
  return bytes;
}

/**
 * Deletes replies as if their clients had acknowledged them, those of the least recently used sessions first. Frees half
 * of the limit, so that the search for these sessions is rare. If an earlier request of such a session is still in
 * flight, it is not applied, and its client reports the outcome as unknown.
 */
function deleteOldReplies(sessions: Sessions): void {
  for (const session of sessions.byId.values()) {
    if (sessions.replyBytes <= sessions.limits.replyBytesMax / 2) return;
    if (session.replies.size === 0 || session.id === sessions.lastUsedId) continue;
    const [lastSequence] = session.replies.entries().at(-1)!;
    acknowledge(sessions, session, lastSequence + 1);
  }
}

const sessionUnknown: RequestLookup = { kind: "reply", reply: { kind: "session-unknown" } };
const deletedReply: Reply = { kind: "already-acknowledged" };
const alreadyAcknowledged: RequestLookup = { kind: "reply", reply: deletedReply };
const windowExceeded: RequestLookup = { kind: "reply", reply: { kind: "window-exceeded" } };

function touchSession(sessions: Sessions, session: Session, time: Millis): void {
  session.lastUsed = time;
  if (sessions.lastUsedId === session.id) return;
  sessions.byId.delete(session.id);
  sessions.byId.set(session.id, session);
  sessions.lastUsedId = session.id;
}

/** The loop is bounded by the window, even if a client acknowledges an arbitrary sequence. */
function acknowledge(sessions: Sessions, session: Session, acknowledged: number): void {
  if (acknowledged <= session.acknowledged) return;
  const end = Math.min(acknowledged, session.acknowledged + sessions.limits.sessionWindow);
  for (let sequence = session.acknowledged; sequence < end; sequence++) {
    const reply = session.replies.remove(sequence);
    if (reply === null) continue;
    const bytes = replyBytes(reply);
    session.replyBytes -= bytes;
    sessions.replyBytes -= bytes;
  }
  session.acknowledged = acknowledged;
}

const isExpired = (sessions: Sessions, session: Session, time: Millis): boolean =>
  time - session.lastUsed >= sessions.limits.sessionIdleMs;

/**
 * Expired sessions are removed when they are used, and all of them before a new one is registered. For clients, this is
 * the same as removing each one when it expires.
 */
function removeExpired(sessions: Sessions, time: Millis): void {
  for (const session of sessions.byId.values()) {
    if (!isExpired(sessions, session, time)) return;
    removeSession(sessions, session);
  }
}

function evictLeastRecentlyUsed(sessions: Sessions): void {
  for (const session of sessions.byId.values()) {
    removeSession(sessions, session);
    return;
  }
}

function removeSession(sessions: Sessions, session: Session): void {
  sessions.byId.delete(session.id);
  sessions.replyBytes -= session.replyBytes;
  if (sessions.lastUsedId === session.id) sessions.lastUsedId = 0;
}
