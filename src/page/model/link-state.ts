/**
 * Determines the state of a one-way network link between two nodes, and whether the working links
 * are enough for a quorum.
 */
import { diagnosisLimits } from "../../diagnostics/diagnosis.ts";
import { linkName } from "../../gateway/control-action.ts";
import { formatNodes } from "../format.ts";
import { majorityOf, nodeAt } from "./cluster-view.ts";
import type { Recording } from "./recording.ts";

export type LinkState = {
  readonly text: string;
  readonly about: string;
  /**
   * Health of the link. `cut` means that the user has cut the link. `down` means that one
   * of the link's two nodes is not responding.
   */
  readonly state: "well" | "lossy" | "unknown" | "cut" | "silent" | "down";
};

export function linkState(
  recording: Recording,
  { from, to }: { readonly from: number; readonly to: number },
  at: number,
): LinkState {
  const silent = [from, to].find((id) => nodeAt(recording.tracks.get(id)!, at).error !== null);
  if (recording.cutLinksAt(at).has(linkName(from, to)))
    return { text: "×", about: "cut", state: "cut" };
  if (silent !== undefined)
    return { text: "×", about: `down, node ${silent} is not responding`, state: "down" };
  const activity = recording.tracks.get(to)!.messageAt(at)?.activity ?? null;
  if (activity === null) return { text: "?", about: "not recorded", state: "unknown" };
  const link = activity.links.find((one) => one.from === from);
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

/** Returns true if all links between node `id` and the other `nodes` are cut. */
export function isIsolated(
  id: number,
  nodes: readonly number[],
  cuts: ReadonlySet<string>,
): boolean {
  const isCutOff = (other: number): boolean =>
    other === id || (cuts.has(linkName(id, other)) && cuts.has(linkName(other, id)));
  return nodes.length > 1 && nodes.every(isCutOff);
}

/** Returns a clause such as "node 1 is isolated", or null if no link is cut. */
export function describeCuts(nodes: readonly number[], cuts: ReadonlySet<string>): string | null {
  const isolated = nodes.filter((id) => isIsolated(id, nodes, cuts));
  if (isolated.length > 0)
    return `${formatNodes(isolated)} ${isolated.length === 1 ? "is" : "are"} isolated`;
  const [first, ...others] = cuts;
  if (first === undefined) return null;
  if (others.length > 0) return `${cuts.size} links are cut`;
  return `the link from node ${first.replace(">", " to node ")} is cut`;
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
