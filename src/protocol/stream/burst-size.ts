/**
 * Chooses the number of datagrams in a burst. A long burst needs fewer cipher starts and system calls, but it is lost if
 * one of its datagrams is. So its length follows the loss of the path.
 */
const tuning = {
  /** The fraction of bursts that may be lost. */
  lossMax: 0.05,
  /** At first, one datagram in this many counts as lost. */
  initialDatagrams: 160,
  /** At this many datagrams, both counts are halved, so that old losses are forgotten. */
  rememberedDatagrams: 4096,
} as const;

export class BurstSize {
  #sentCount: number = tuning.initialDatagrams;
  #lostCount = 1;

  get datagramCount(): number {
    return Math.max(1, Math.floor((tuning.lossMax * this.#sentCount) / this.#lostCount));
  }

  /** A lost burst counts as one lost datagram. */
  record(datagramCount: number, outcome: "acknowledged" | "lost"): void {
    this.#sentCount += datagramCount;
    if (outcome === "lost") this.#lostCount += 1;
    if (this.#sentCount < tuning.rememberedDatagrams) return;
    this.#sentCount /= 2;
    this.#lostCount = Math.max(1, this.#lostCount / 2);
  }
}
