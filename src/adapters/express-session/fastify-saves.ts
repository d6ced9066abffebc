/**
 * Implements `compareAndSet` for @fastify/session, which by default saves the session in every
 * request. A save succeeds if the stored session still has the generation that the request loaded.
 *
 * Each save replaces the whole session, so of several concurrent saves only the last has to be
 * written. The saves of one session therefore share a transaction instead of conflicting.
 */
import type { Boat } from "../../library/boat.ts";
import type { Entry } from "../../library/entry.ts";
import { BoatError } from "../../library/errors.ts";
import { storeLimits } from "../../operations/limits.ts";
import { hasExpired, isSliding, type Session, ttlMsOf } from "./expiry.ts";

/** @fastify/session changes the generation when it regenerates a session, and keeps the ID. */
export type FastifySession = Session & {
  readonly __fastifySessionMetadata?: { readonly generation?: string };
};

type Save = {
  readonly expectedGeneration: string;
  /** The session as JSON, taken when the save was requested. */
  readonly value: string;
  /** A copy of the session, parsed from `value`. */
  readonly session: FastifySession;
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
  save(id: string, session: Session, expectedGeneration: string): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const value = JSON.stringify(session);
      const save: Save = { expectedGeneration, value, session: JSON.parse(value), resolve, reject };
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
      const storedGeneration = generationOf(id, entry.json());
      let generation = storedGeneration;
      let last: Save | undefined;
      for (const save of saves) {
        if (save.expectedGeneration !== generation) continue;
        accepted.add(save);
        generation = generationOf(id, save.session);
        last = save;
      }
      if (last === undefined) return accepted;
      const { session, value } = last;
      if (generation === null) tx.delete(id);
      else if (generation !== storedGeneration || !isSuperseded(session, { first, entry }))
        tx.put(id, value, { ttlMs: ttlMsOf(session, this.#defaultTtlMs) });
      return accepted;
    });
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
  const stored = contentOf(entry.json());
  return stored !== contentOf(first.json()) || stored === contentOf(session);
}

/** The session as JSON, without the timestamps that change in every request. */
function contentOf(session: Session): string {
  const expires = isSliding(session) ? null : session.cookie?.expires;
  return JSON.stringify({
    ...session,
    cookie: { ...session.cookie, expires, originalExpires: null },
  });
}
