/** Tells the operator that the store has dropped data or errors of jobs (space/drop-data.ts). */
import { formatBytes } from "../../base/byte-size.ts";
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import type { Store } from "../store.ts";

/** A full store can drop data for every write, so the log gets at most one line in this time. */
const lineIntervalMs = 60_000;

export class DropLog {
  readonly #host: FactHost<{ readonly store: Store }>;
  /**
   * The store's counters as of the last line. Installing a snapshot replaces the store, and the new
   * store's counters start at zero.
   */
  readonly #logged = new WeakMap<Store, { readonly jobs: number; readonly bytes: number }>();
  #nextLineAt: Millis = distantPast;

  constructor(host: FactHost<{ readonly store: Store }>) {
    this.#host = host;
  }

  /** Logs the jobs that have lost their data since the last line, if a line is due. */
  advance(): void {
    const { me, now, machine, report } = this.#host;
    const store = machine()?.store;
    if (store === undefined || now() < this.#nextLineAt) return;
    const { dropped } = store.queues.droppable;
    const before = this.#logged.get(store) ?? { jobs: 0, bytes: 0 };
    const jobs = dropped.jobs - before.jobs;
    if (jobs === 0) return;
    this.#logged.set(store, { ...dropped });
    this.#nextLineAt = addMs(now(), lineIntervalMs);
    const size = formatBytes(dropped.bytes - before.bytes);
    report(
      "job-data-dropped",
      `n${me} dropped the data or error details of ${jobs} ${jobs === 1 ? "job" : "jobs"} (${size}) to make space for other writes. IDs and results are kept`,
    );
  }
}
