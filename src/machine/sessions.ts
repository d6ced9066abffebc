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

/** Log index of the entry that registered the session, plus `Sessions.idOffset`. */
export type SessionId = number;

/** The replies that the sessions give in place of the state machine. */
export type SessionReply =
  /** The session has expired. It is unknown whether an earlier attempt of this request took effect. */
  | { readonly kind: "session-unknown" }
  /** The client has acknowledged the reply to this request before, so the store has dropped it. */
  | { readonly kind: "already-acknowledged" }
  /**
   * `sequence` is too far ahead of `acknowledged` (see `sessionWindow`). Nothing was changed; a later retry can
   * succeed.
   */
  | { readonly kind: "window-exceeded" };

/** What a reply without content counts. Such a reply is always cached. */
export const replyBytesMin = 64;

export type Session<Reply extends object> = {
  readonly kind: "session";
  readonly id: SessionId;
  /** Cluster time of the last request or of the registration. */
  lastUsed: Millis;
  /** Replies below this sequence are no longer cached: the client has acknowledged them, or `deleteOldReplies` has deleted them. */
  acknowledged: number;
  /** Cached replies to writes, by sequence. */
  readonly replies: SequentialMap<Reply | SessionReply>;
  /** Approximate size of `replies`, see `sizeOf`. */
  replyBytes: number;
  /** The named key that has registered it. No other named key may use it. */
  owner?: string;
};

export type SessionLimits = {
  readonly sessionsMax: number;
  readonly sessionWindow: number;
  readonly sessionIdleMs: number;
  readonly sessionReplyBytesMax: number;
  readonly replyBytesMax: number;
};

export type Sessions<Reply extends object> = {
  limits: SessionLimits;
  /** Approximate size of a reply, at least `replyBytesMin`. */
  readonly sizeOf: (reply: Reply | SessionReply) => number;
  /** Ordered by last use, the least recently used session first. */
  readonly byId: Map<SessionId, Session<Reply>>;
  /** Keeps the ids apart from those that another store has given out. */
  idOffset: number;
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

export const createSessions = <Reply extends object>(
  limits: SessionLimits,
  sizeOf: (reply: Reply | SessionReply) => number = () => replyBytesMin,
): Sessions<Reply> => ({
  limits,
  sizeOf,
  byId: new Map(),
  idOffset: 0,
  lastUsedId: 0,
  replyBytes: 0,
  registrations: 0,
});

/** The session id follows from the index of the registering entry, so it is never used again. */
export function registerSession<Reply extends object>(
  sessions: Sessions<Reply>,
  index: LogIndex,
  time: Millis,
): SessionId {
  let id: SessionId = index + sessions.idOffset;
  // A session from before the last change of the offset can have this id.
  while (sessions.idOffset > 0 && sessions.byId.has(id)) id += 1;
  assert(!sessions.byId.has(id), "each log index registers at most one session");
  removeExpired(sessions, time);
  sessions.registrations += 1;
  if (sessions.registrations % shrinkInterval === 0)
    for (const { replies } of sessions.byId.values()) replies.shrink();
  while (sessions.byId.size >= sessions.limits.sessionsMax) evictLeastRecentlyUsed(sessions);
  sessions.byId.set(id, createSession({ id, lastUsed: time, acknowledged: 1 }));
  sessions.lastUsedId = id;
  return id;
}

export function removeSessions<Reply extends object>(
  sessions: Sessions<Reply>,
  { except }: { readonly except: SessionId | null },
): void {
  for (const session of sessions.byId.values())
    if (session.id !== except) removeSession(sessions, session);
}

export const createSession = <Reply extends object>(
  parts: Pick<Session<Reply>, "id" | "lastUsed" | "acknowledged">,
): Session<Reply> => ({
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

export type RequestLookup<Reply extends object> =
  /** No reply is cached, so the request must be executed: it is new, or it is a retry of a read that goes through the log. */
  | Session<Reply>
  /** The request must not be executed; this is the reply. */
  | { readonly kind: "reply"; readonly reply: Reply | SessionReply };

/** Decides whether a request must be executed. Updates the session's last use and drops acknowledged replies. */
export function lookupRequest<Reply extends object>(
  sessions: Sessions<Reply>,
  request: SessionRequest,
  time: Millis,
): RequestLookup<Reply> {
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
export function cacheReply<Reply extends object>(
  sessions: Sessions<Reply>,
  session: Session<Reply>,
  sequence: number,
  reply: Reply,
): void {
  assert(sequence >= session.acknowledged, "an acknowledged reply is not cached");
  const bytes = sessions.sizeOf(reply);
  const isTooLarge =
    bytes > replyBytesMin && session.replyBytes + bytes > sessions.limits.sessionReplyBytesMax;
  addReply(sessions, session, sequence, isTooLarge ? deletedReply : reply);
  if (sessions.replyBytes > sessions.limits.replyBytesMax) deleteOldReplies(sessions);
}

export function addReply<Reply extends object>(
  sessions: Sessions<Reply>,
  session: Session<Reply>,
  sequence: number,
  reply: Reply | SessionReply,
): void {
  const bytes = sessions.sizeOf(reply);
  session.replies.add(sequence, reply);
  session.replyBytes += bytes;
  sessions.replyBytes += bytes;
}

/**
 * Deletes replies as if their clients had acknowledged them, those of the least recently used sessions first. Frees half
 * of the limit, so that the search for these sessions is rare. If an earlier request of such a session is still in
 * flight, it is not applied, and its client reports the outcome as unknown.
 */
function deleteOldReplies<Reply extends object>(sessions: Sessions<Reply>): void {
  for (const session of sessions.byId.values()) {
    if (sessions.replyBytes <= sessions.limits.replyBytesMax / 2) return;
    if (session.replies.size === 0 || session.id === sessions.lastUsedId) continue;
    const [lastSequence] = session.replies.entries().at(-1)!;
    acknowledge(sessions, session, lastSequence + 1);
  }
}

const sessionUnknown: RequestLookup<never> = { kind: "reply", reply: { kind: "session-unknown" } };
const deletedReply: SessionReply = { kind: "already-acknowledged" };
const alreadyAcknowledged: RequestLookup<never> = { kind: "reply", reply: deletedReply };
const windowExceeded: RequestLookup<never> = { kind: "reply", reply: { kind: "window-exceeded" } };

function touchSession<Reply extends object>(
  sessions: Sessions<Reply>,
  session: Session<Reply>,
  time: Millis,
): void {
  session.lastUsed = time;
  if (sessions.lastUsedId === session.id) return;
  sessions.byId.delete(session.id);
  sessions.byId.set(session.id, session);
  sessions.lastUsedId = session.id;
}

/** The loop is bounded by the window, even if a client acknowledges an arbitrary sequence. */
function acknowledge<Reply extends object>(
  sessions: Sessions<Reply>,
  session: Session<Reply>,
  acknowledged: number,
): void {
  if (acknowledged <= session.acknowledged) return;
  const end = Math.min(acknowledged, session.acknowledged + sessions.limits.sessionWindow);
  for (let sequence = session.acknowledged; sequence < end; sequence++) {
    const reply = session.replies.remove(sequence);
    if (reply === null) continue;
    const bytes = sessions.sizeOf(reply);
    session.replyBytes -= bytes;
    sessions.replyBytes -= bytes;
  }
  session.acknowledged = acknowledged;
}

const isExpired = <Reply extends object>(
  sessions: Sessions<Reply>,
  session: Session<Reply>,
  time: Millis,
): boolean => time - session.lastUsed >= sessions.limits.sessionIdleMs;

/**
 * Expired sessions are removed when they are used, and all of them before a new one is registered. For clients, this is
 * the same as removing each one when it expires.
 */
function removeExpired<Reply extends object>(sessions: Sessions<Reply>, time: Millis): void {
  for (const session of sessions.byId.values()) {
    if (!isExpired(sessions, session, time)) return;
    removeSession(sessions, session);
  }
}

function evictLeastRecentlyUsed<Reply extends object>(sessions: Sessions<Reply>): void {
  for (const session of sessions.byId.values()) {
    removeSession(sessions, session);
    return;
  }
}

function removeSession<Reply extends object>(
  sessions: Sessions<Reply>,
  session: Session<Reply>,
): void {
  sessions.byId.delete(session.id);
  sessions.replyBytes -= session.replyBytes;
  if (sessions.lastUsedId === session.id) sessions.lastUsedId = 0;
}
