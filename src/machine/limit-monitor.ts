/** Measures the shared limits of a server, looks for the largest user of those that are near, and warns once of each. */
import { addMs, distantPast, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import { type Sexp, tagged } from "../base/sexpr.ts";
import {
  formatLimitUse,
  isNearLimit,
  type LimitUse,
  limitKind,
  limitUseToSexp,
  type MeasuredUse,
  type SharedLimit,
  type TopUser,
} from "./shared-limits.ts";

const timing = {
  /** Without a request for the status, and with one. Every client asks once a second. */
  measureMs: 1000,
  describeMs: 200,
  /** Between the steps of a search. */
  searchMs: 50,
  /** A largest user is kept for this time, unless the use changes by `changeShare` of the limit. */
  keepMs: 60_000,
} as const;

const changeShare = 0.02;

type Search = { readonly top: TopUser | null; readonly at: Millis; readonly used: number };

type LimitMonitorOptions = {
  readonly me: NodeId;
  /** Returns null while the state cannot be read. */
  readonly measure: (now: Millis) => readonly MeasuredUse[] | null;
  readonly warn: (text: string) => void;
};

export class LimitMonitor {
  readonly #options: LimitMonitorOptions;
  #uses: readonly LimitUse[] = [];
  #measuredAt: Millis = distantPast;
  #isSearching = false;
  /** The last complete one of each limit that is near. */
  readonly #searches = new Map<SharedLimit, Search>();

  constructor(options: LimitMonitorOptions) {
    this.#options = options;
  }

  /** Called once per turn. A server has one at least every second. */
  advance(now: Millis): void {
    this.#measureIfOlder(now, this.#isSearching ? timing.searchMs : timing.measureMs);
  }

  nextDeadline(): Millis {
    return this.#isSearching ? addMs(this.#measuredAt, timing.searchMs) : noDeadline;
  }

  /** The names of users tell of keys, so they are not for every caller. */
  describe(now: Millis, { showsUsers }: { readonly showsUsers: boolean }): readonly Sexp[] {
    this.#measureIfOlder(now, timing.describeMs);
    const uses = this.#uses.map((use) => limitUseToSexp(showsUsers ? use : { ...use, top: null }));
    return uses.length === 0 ? [] : [tagged("limits", ...uses)];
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
    // The fullest quota of a user can be that of another one now.
    const mayKeep = !hasChanged && limitKind(limit).isOfUser !== true;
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
        `n${me} warns: ${formatLimitUse({ limit, used, max, top }, me)}. \`cluster doctor\` says what to do`,
      );
    return top;
  }
}
