/**
 * Determines the state of a one-way network link between two nodes, and whether the working links
 * are enough for a quorum.
 */
import { diagnosisLimits } from "../../diagnostics/diagnosis.ts";
import { majorityOf } from "./cluster-view.ts";
import { lastAt } from "./recording.ts";
import { type ClusterSource, linkName } from "./source.ts";

export type LinkState = {
  readonly text: string;
  readonly about: string;
  /**
   * Health of the link. `cut` means that the user cut the link in the web UI. `down` means that one
   * of the link's two nodes is not responding.
   */
  readonly state: "well" | "lossy" | "unknown" | "cut" | "silent" | "down";
};

export function linkState(
  { recording, cutLinks }: ClusterSource,
  { from, to }: { readonly from: number; readonly to: number },
  at: number,
): LinkState {
  const track = recording.tracks.get(to);
  const silent = [from, to].find((id) => {
    const availability = recording.tracks.get(id)?.availability ?? [];
    return (lastAt(availability, at)?.error ?? null) !== null;
  });
  if (cutLinks(at).has(linkName(from, to))) return { text: "×", about: "cut", state: "cut" };
  if (silent !== undefined)
    return { text: "×", about: `down, node ${silent} is not responding`, state: "down" };
  const message = track === undefined ? undefined : lastAt(track.messages, at);
  const link = message?.activity?.links.find((one) => one.from === from);
  if (link === undefined || link.silentMs === null)
    return { text: "·", about: "nothing received yet", state: "unknown" };
  if (link.silentMs > diagnosisLimits.silentMsMax)
    return {
      text: "×",
      about: `silent for ${Math.round(link.silentMs / 1000)} s`,
      state: "silent",
    };
  const loss = link.probes === 0 ? 0 : Math.round((100 * link.lostProbes) / link.probes);
  const lost = loss === 0 ? "" : `, ${loss} % of the probes lost`;
  if (link.roundTripMs === null)
    return { text: "·", about: `no round trip${lost}`, state: "lossy" };
  const ms = link.roundTripMs;
  return {
    text: ms < 10 ? ms.toFixed(Number.isInteger(ms) ? 0 : 1) : `${Math.round(ms)}`,
    about: `round trip ${ms.toFixed(1)} ms${lost}`,
    state: loss > 10 ? "lossy" : "well",
  };
}

/**
 * Returns true if some running voter can exchange messages with a majority of the voters. `cuts`
 * contains the broken links, named by `linkName`.
 */
export function hasQuorum(cluster: {
  readonly voters: readonly number[];
  readonly stopped: readonly number[];
  readonly cuts: ReadonlySet<string>;
}): boolean {
  const { voters, stopped, cuts } = cluster;
  const running = voters.filter((id) => !stopped.includes(id));
  const reachedBy = (id: number): readonly number[] =>
    running.filter((other) => !cuts.has(linkName(id, other)) && !cuts.has(linkName(other, id)));
  return running.some((id) => reachedBy(id).length >= majorityOf(voters.length));
}
