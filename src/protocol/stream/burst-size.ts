/**
 * Chooses how many datagrams to put in a burst. Longer bursts need fewer cipher initializations and
 * system calls, but losing one datagram loses the whole burst. The length therefore adapts to the
 * path's loss rate.
 */
const tuning = {
  /** The highest acceptable fraction of lost bursts. */
  lossMax: 0.05,
  /**
   * Until the loss rate has been measured, the sender assumes that one in this many datagrams is
   * lost.
   */
  initialDatagrams: 160,
  /**
   * When the count of sent datagrams reaches this value, both the sent and the lost count are
   * halved. This gives older losses less weight.
   */
  rememberedDatagrams: 4096,
} as const;

export class BurstSize {
  #sentCount: number = tuning.initialDatagrams;
  #lostCount = 1;

  get datagramCount(): number {
    return Math.max(1, Math.floor((tuning.lossMax * this.#sentCount) / this.#lostCount));
  }

  /** Records the outcome of a burst. A lost burst counts as a single lost datagram. */
  record(datagramCount: number, outcome: "acknowledged" | "lost"): void {
    this.#sentCount += datagramCount;
    if (outcome === "lost") this.#lostCount += 1;
    if (this.#sentCount < tuning.rememberedDatagrams) return;
    this.#sentCount /= 2;
    this.#lostCount = Math.max(1, this.#lostCount / 2);
  }
}
