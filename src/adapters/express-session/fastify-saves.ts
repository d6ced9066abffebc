/**
 * Implements `compareAndSet` for @fastify/session, which by default saves the session in every
 * request. A save succeeds if the stored session still has the generation that the request loaded.
 *
 * A modified session replaces the stored one. An unmodified session only renews the cookie, so that
 * a slow request cannot undo another's change. Concurrent saves of one session are applied in order
 * to a copy, and share a transaction instead of conflicting.
 */

import type { Boat } from "../../library/boat.ts";
import type { Entry } from "../../library/entry.ts";
import { BoatError } from "../../library/errors.ts";
import { storeLimits } from "../../operations/limits.ts";
import { hasExpired, isSliding, type Session, ttlMsOf } from "./expiry.ts";

/** @fastify/session changes the generation when it regenerates a session, and keeps the ID. */
export type FastifySession = Session & {
  /** `originalExpires` is the `expires` of the stored cookie when the request loaded it. */
  readonly cookie?: { readonly originalExpires?: Date | string | null | undefined };
  readonly __fastifySessionMetadata?: { readonly generation?: string };
};

/** The methods of @fastify/session's own session objects. A plain object counts as modified. */
type SessionMethods = {
  readonly isModified?: () => boolean;
  /** True if this request has saved the session before. */
  readonly isSaved?: () => boolean;
};

type Save = {
  readonly expectedGeneration: string;
  /** A copy of the session, taken when the save was requested. */
  readonly session: FastifySession;
  /** True if the session's data has changed since the request loaded or last saved it. */
  readonly isModified: boolean;
  readonly isRepeated: boolean;
  readonly resolve: (isSaved: boolean) => void;
  readonly reject: (error: unknown) => void;
};

/** @internal */
export class FastifySaves {
  readonly #sessions: Boat;
  readonly #defaultTtlMs: number;
  /** For each session with a transaction in flight, the saves that wait for the next one. */
  readonly #waiting = new Map<string, Save[]>();

  constructor(sessions: Boat, defaultTtlMs: number) {
    this.#sessions = sessions;
    this.#defaultTtlMs = defaultTtlMs;
  }

  /** Returns false if the session is gone, or no longer has the expected generation. */
  save(
    id: string,
    session: Session & SessionMethods,
    expectedGeneration: string,
  ): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const value = JSON.stringify(session);
      const save: Save = {
        expectedGeneration,
        session: JSON.parse(value),
        isModified: typeof session.isModified !== "function" || session.isModified(),
        isRepeated: typeof session.isSaved === "function" && session.isSaved(),
        resolve,
        reject,
      };
      const waiting = this.#waiting.get(id);
      // A session that can never be stored goes alone, so that a later save cannot hide its error.
      if (Buffer.byteLength(value) > storeLimits.valueBytesMax) void this.#settle(id, [save]);
      else if (waiting === undefined) void this.#drain(id, [save]);
      else waiting.push(save);
    });
  }

  async #drain(id: string, waiting: Save[]): Promise<void> {
    this.#waiting.set(id, waiting);
    // Let the other saves of this microtask join the first transaction.
    await Promise.resolve();
    while (waiting.length > 0) await this.#settle(id, waiting.splice(0));
    this.#waiting.delete(id);
  }

  /** Commits the saves, and reports the outcome to each of them. Never throws. */
  async #settle(id: string, saves: readonly Save[]): Promise<void> {
    try {
      const accepted = await this.#commit(id, saves);
      for (const save of saves) save.resolve(accepted.has(save));
    } catch (error) {
      // A full store can still accept a smaller session, such as the one that a logout saves.
      if (saves.length > 1 && error instanceof BoatError && error.code === "store-full")
        for (const save of saves) await this.#settle(id, [save]);
      else for (const save of saves) save.reject(error);
    }
  }

  /** Applies the saves in order with at most one write, and returns the saves that succeeded. */
  #commit(id: string, saves: readonly Save[]): Promise<ReadonlySet<Save>> {
    /** The entry that the first attempt read. */
    let first: Entry | undefined;
    return this.#sessions.transact(async (tx) => {
      const accepted = new Set<Save>();
      const entry = await tx.get(id);
      if (entry === null) return accepted;
      first ??= entry;
      let session = entry.json<FastifySession>();
      const storedGeneration = generationOf(id, session);
      let generation = storedGeneration;
      for (const save of saves) {
        if (save.expectedGeneration !== generation) continue;
        accepted.add(save);
        generation = generationOf(id, save.session);
        const isRenewal = !save.isModified && generation === save.expectedGeneration;
        session = isRenewal ? this.#renew(session, save) : save.session;
      }
      if (accepted.size === 0) return accepted;
      if (generation === null) tx.delete(id);
      else if (generation !== storedGeneration || !isSuperseded(session, { first, entry }))
        tx.put(id, JSON.stringify(session), { ttlMs: ttlMsOf(session, this.#defaultTtlMs) });
      return accepted;
    });
  }

  /**
   * Returns the stored session with the cookie of an unmodified one. `isModified` ignores the cookie,
   * so the request may have changed its expiry. However, a request that has only read the session
   * must not shorten the expiry that another request has saved meanwhile.
   */
  #renew(stored: FastifySession, { session, isRepeated }: Save): FastifySession {
    const { cookie } = session;
    const isLatest =
      isRepeated || (cookie?.originalExpires ?? null) === (stored.cookie?.expires ?? null);
    const now = Date.now();
    const expiryOf = ({ cookie }: Session): number =>
      cookie?.expires ? new Date(cookie.expires).getTime() : now + this.#defaultTtlMs;
    const isShorter = expiryOf(session) < expiryOf(stored);
    return cookie === undefined || (isShorter && !isLatest) ? stored : { ...stored, cookie };
  }
}

/** Returns null if the session has expired, so that no save matches it. */
const generationOf = (id: string, session: FastifySession): string | null =>
  hasExpired(session) ? null : (session.__fastifySessionMetadata?.generation ?? id);

/**
 * True if another process has written the session since our first read, and our save can count as
 * having come just before that write. Retrying instead would make the processes take turns. If the
 * other process has only renewed the session, we do retry, so that our changes are not lost.
 */
function isSuperseded(
  session: Session,
  { first, entry }: { readonly first: Entry; readonly entry: Entry },
): boolean {
  if (entry.revision === first.revision) return false;
  const stored = entry.json<Session>();
  return dataOf(stored) !== dataOf(first.json()) || contentOf(stored) === contentOf(session);
}

const dataOf = (session: Session): string => JSON.stringify({ ...session, cookie: null });

/** The session as JSON, without the timestamps that change in every request. */
function contentOf(session: Session): string {
  const expires = isSliding(session) ? null : session.cookie?.expires;
  return JSON.stringify({
    ...session,
    cookie: { ...session.cookie, expires, originalExpires: null },
  });
}
