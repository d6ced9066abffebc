/**
 * Session store for express-session and @fastify/session. Each session is one key with a TTL. Only
 * a new session creates its key, so a request that is still in flight cannot undo a logout.
 */
import expressSession, { type SessionData } from "express-session";
import { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import { warn } from "../library/recipes/warnings.ts";
import { storeLimits } from "../store/operations/limits.ts";

/** Options for `BoatStore`. */
export type BoatStoreOptions = {
  /** The prefix under which the store keeps its keys. Default: `express-session/`. */
  readonly prefix?: string;
  /** How long an idle session is kept if its cookie has no expiry. Default: one day. */
  readonly ttlMs?: number;
};

/** The fields of a session that determine its TTL. */
export type StoredSession = {
  readonly cookie?: {
    readonly originalMaxAge?: number | null | undefined;
    readonly expires?: Date | string | null | undefined;
  };
};

/** Receives the error or the result of a `BoatStore` method. */
export type StoreCallback<Result = void> = (error: unknown, result?: Result) => void;

type FastifySession = { readonly __fastifySessionMetadata?: { readonly generation?: string } };

const dayMs = 86_400_000;
const { leaseMsMin, leaseMsMax } = storeLimits;

/** `touch` skips its write if the expiry would move by less than this. */
const toleranceMs = (ttlMs: number): number => Math.min(ttlMs / 100, 60_000);

/**
 * A session store backed by a rusty-boat cluster. Pass an instance as the `store` option of
 * express-session or `@fastify/session`. Requires feature level 3.
 */
export class BoatStore extends expressSession.Store {
  readonly #sessions: Boat;
  readonly #defaultTtlMs: number;
  /** The ID of each session object that express-session has loaded from this store. */
  readonly #loadedIds = new WeakMap<StoredSession, string>();

  /** Creates a store that uses a client from `connect` or `open`. */
  constructor(boat: Boat, options: BoatStoreOptions = {}) {
    super();
    check(
      typeof boat?.namespace === "function",
      "the first argument must be a client, as returned by `await connect()`",
    );
    Boat.checkFields(options, ["prefix", "ttlMs"], "BoatStore", "the options", {
      ttl: "`ttlMs: ttl * 1000`",
    });
    const { prefix = "express-session/", ttlMs = dayMs } = options;
    check(typeof prefix === "string" && prefix !== "", "`prefix` must be a non-empty string");
    check(
      Number.isFinite(ttlMs) && ttlMs >= leaseMsMin,
      `\`ttlMs\` must be a finite number of at least ${leaseMsMin}`,
    );
    this.#sessions = boat.namespace(prefix);
    this.#defaultTtlMs = ttlMs;
  }

  /** @internal Called by express-session with the result of `get`. */
  override createSession(
    ...args: Parameters<expressSession.Store["createSession"]>
  ): expressSession.Session & SessionData {
    const session = super.createSession(...args);
    this.#loadedIds.set(session, session.id);
    return session;
  }

  /** Reads a session. The result is null if the session does not exist. */
  override get<Session = SessionData>(id: string, callback: StoreCallback<Session | null>): void {
    reply(callback, async () => (await this.#sessions.get(id))?.json<Session>() ?? null);
  }

  /** Stores a session, unless it was destroyed or has expired since express-session loaded it. */
  override set(id: string, session: StoredSession, callback?: StoreCallback): void {
    reply(callback, async () => {
      const isLoaded = this.#loadedIds.get(session) === id;
      await this.#sessions.txn({
        if: isLoaded ? [{ key: id, exists: true }] : [],
        do: [{ put: id, value: JSON.stringify(session), ttlMs: this.#ttlMsOf(session) }],
      });
    });
  }

  /**
   * Replaces a session for `@fastify/session`. Fails with the code `ENOENT` if the session was
   * destroyed or regenerated.
   */
  compareAndSet(
    id: string,
    generation: string,
    session: StoredSession,
    callback: StoreCallback,
  ): void {
    reply(callback, async () => {
      const value = JSON.stringify(session);
      await this.#sessions.transact(async (tx) => {
        const stored = (await tx.get(id))?.json<FastifySession>();
        if (
          stored === undefined ||
          (stored.__fastifySessionMetadata?.generation ?? id) !== generation
        )
          throw Object.assign(new Error("the session was destroyed or regenerated"), {
            code: "ENOENT",
          });
        tx.put(id, value, { ttlMs: this.#ttlMsOf(session) });
      });
    });
  }

  /**
   * Renews the TTL of a session that still exists. Writes nothing if the expiry would move by less
   * than `min(TTL / 100, 1 minute)`.
   */
  override touch(id: string, session: StoredSession, callback?: StoreCallback): void {
    reply(callback, async () => {
      const ttlMs = this.#ttlMsOf(session);
      // express-session waits for `touch` before it responds, and its order does not matter.
      const { atOnce } = Boat;
      // The key's expiry is on the store's clock, which can differ from ours.
      const [entry, now] = await Promise.all([this.#sessions.get(id), this.#sessions.now(atOnce)]);
      const shiftMs = Math.abs(now + ttlMs - (entry?.expiresAt ?? 0));
      if (shiftMs >= toleranceMs(ttlMs)) await this.#sessions.expire(id, { ...atOnce, ttlMs });
    });
  }

  /** Deletes a session. */
  override destroy(id: string, callback?: StoreCallback): void {
    reply(callback, async () => {
      // `delete` would take an object for a range of keys.
      check(typeof id === "string", "the session ID must be a string");
      await this.#sessions.delete(id);
    });
  }

  /** Reads all sessions, and adds its `id` to each. */
  override all(callback: StoreCallback<(SessionData & { id: string })[]>): void {
    reply(callback, async () => {
      const sessions: (SessionData & { id: string })[] = [];
      for await (const page of this.#sessions.pages({}, { live: true }))
        for (const entry of page) sessions.push({ ...entry.json<SessionData>(), id: entry.key });
      return sessions;
    });
  }

  /** Counts the sessions. */
  override length(callback: StoreCallback<number>): void {
    reply(callback, () => this.#sessions.count());
  }

  /** Deletes all keys under the store's prefix. */
  override clear(callback?: StoreCallback): void {
    reply(callback, async () => {
      await this.#sessions.delete({ prefix: "" }, { inParts: true });
    });
  }

  /**
   * `expires` alone is not enough, because `touch` does not store it. If a handler calls `save` on
   * a session that only `touch` has kept alive, `expires` is in the past.
   */
  #ttlMsOf({ cookie }: StoredSession): number {
    const ttlMs = cookie?.expires
      ? Math.max(new Date(cookie.expires).getTime() - Date.now(), cookie.originalMaxAge ?? 0)
      : this.#defaultTtlMs;
    return Math.min(Math.max(ttlMs, leaseMsMin), leaseMsMax);
  }
}

function check(isValid: boolean, rule: string): void {
  if (!isValid)
    throw new BoatError(`BoatStore: ${rule}`, { code: "invalid-argument", applied: "no" });
}

/** Passes the outcome of `work` to the callback. Without a callback, an error becomes a warning. */
function reply<Result>(
  callback: StoreCallback<Result> | undefined,
  work: () => Promise<Result>,
): void {
  work().then(
    (result) => callback?.(null, result),
    callback ?? ((error) => warn("session-store", `a call without a callback failed: ${error}`)),
  );
}
