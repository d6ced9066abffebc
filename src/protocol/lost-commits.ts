/**
 * Reports of lost commits: entries that a node has committed but that are missing from its leader's
 * log (see replica/lost-commit-check.ts). This file defines the wording that the
 * node, `cluster status` and `cluster doctor` share.
 */

export type LostCommits = {
  /** The node that still has the committed entries that the leader is missing. */
  readonly node: number;
  /** The leader that is missing the entries. */
  readonly leader: number;
  /** The commit index of `node`. */
  readonly commit: number;
};

/**
 * Merges the lost-commit reports from several node statuses into one report per affected node.
 * Duplicates occur because both the affected node and the leader can report the same loss.
 */
export const combineLostCommits = (
  statuses: readonly { readonly lostCommits: readonly LostCommits[] }[],
): readonly LostCommits[] => {
  const reports = statuses.flatMap(({ lostCommits }) => lostCommits);
  return [...new Map(reports.map((report) => [report.node, report])).values()];
};

/** Describes the loss in one sentence, without an initial capital or a final period. */
export const explainLostCommits = ({ node, leader, commit }: LostCommits): string =>
  `acknowledged writes are lost: node ${node} has committed entries up to ${commit} that the log of node ${leader} lacks, and may hold the only copy of them`;

export const formatLostCommitsAdvice = ({ node }: LostCommits): string =>
  `To save them, stop node ${node}, copy its files node${node}.* into a new folder "saved", and run ` +
  `\`rusty-boat cluster recover --data saved --from ${node} --out recovered\`. ` +
  `Do not restart or replace node ${node} until you have done so.`;
