/**
 * Monitors a server's usage of the limits that all clients share. When a limit is nearly reached,
 * the monitor finds that limit's largest consumer (the *top user*) and logs a single warning.
 */
import { addMs, distantPast, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import {
  formatLimitUse,
  isNearLimit,
  type LimitUse,
  limitKind,
  type MeasuredUse,
  type SharedLimit,
  type TopUser,
} from "./shared-limits.ts";

const timing = {
  /**
   * A measurement is normally reused for up to `measureMs`. For a status request, it is reused only
   * for up to `describeMs`. Every client sends a status request once per second.
   */
  measureMs: 1000,
  describeMs: 200,
  /** Delay between the steps of an incremental search for a limit's largest consumer. */
  searchMs: 50,
  /**
   * How long to cache the result of the search for a limit's largest consumer. The search is
   * repeated sooner if usage changes by more than `changeShare` of the limit.
   */
  keepMs: 60_000,
} as const;

const changeShare = 0.02;

type Search = { readonly top: TopUser | null; readonly at: Millis; readonly used: number };

type LimitMonitorOptions = {
  readonly me: NodeId;
  /** Measures the current usage of each limit. Returns null while the state cannot be read. */
  readonly measure: (now: Millis) => readonly MeasuredUse[] | null;
  readonly warn: (text: string) => void;
};

export class LimitMonitor {
  readonly #options: LimitMonitorOptions;
  #uses: readonly LimitUse[] = [];
  #measuredAt: Millis = distantPast;
  #isSearching = false;
  /**
   * Caches the largest consumer of each limit that is nearly reached, as found by the last
   * completed search.
   */
  readonly #searches = new Map<SharedLimit, Search>();

  constructor(options: LimitMonitorOptions) {
    this.#options = options;
  }

  /**
   * Refreshes the measurements if they are due. Called on every replica turn, which happens at
   * least once per second.
   */
  advance(now: Millis): void {
    this.#measureIfOlder(now, this.#isSearching ? timing.searchMs : timing.measureMs);
  }

  nextDeadline(): Millis {
    return this.#isSearching ? addMs(this.#measuredAt, timing.searchMs) : noDeadline;
  }

  /**
   * Returns the `limits` field of the node's status. The largest consumers are included only if
   * `showsUsers` is set, because their names can reveal keys in the store.
   */
  describe(now: Millis, { showsUsers }: { readonly showsUsers: boolean }): readonly LimitUse[] {
    this.#measureIfOlder(now, timing.describeMs);
    return this.#uses.map((use) => (showsUsers ? use : { ...use, top: null }));
  }

  #measureIfOlder(now: Millis, ageMs: number): void {
    if (now < addMs(this.#measuredAt, ageMs)) return;
    this.#measuredAt = now;
    this.#isSearching = false;
    const measured = this.#options.measure(now);
    if (measured === null) return;
    for (const limit of this.#searches.keys())
      if (!measured.some((use) => use.limit === limit && isNearLimit(use)))
        this.#searches.delete(limit);
    this.#uses = measured.map((use) => {
      const { limit, used, max } = use;
      return { limit, used, max, top: isNearLimit(use) ? this.#topOf(now, use) : null };
    });
  }

  #topOf(now: Millis, use: MeasuredUse): TopUser | null {
    const { limit, used, max } = use;
    const last = this.#searches.get(limit);
    const hasChanged = last === undefined || Math.abs(used - last.used) > changeShare * max;
    // For a per-user limit, always repeat the search instead of using the cached result, because a
    // different user may now be closest to the limit.
    const mayKeep = !hasChanged && limitKind(limit).isPerUser !== true;
    if (mayKeep && now < addMs(last.at, timing.keepMs)) return last.top;
    const top = use.findTop();
    if (top === "pending") {
      this.#isSearching = true;
      return last?.top ?? null;
    }
    this.#searches.set(limit, { top, at: now, used });
    const { me, warn } = this.#options;
    if (last === undefined)
      warn(
        `n${me} warns: ${formatLimitUse({ limit, used, max, top }, me)}. Run \`cluster doctor\` for advice`,
      );
    return top;
  }
}
