/**
 * The report that a node has committed entries which its leader lacks (replica/lost-commit-check.ts), in the status of a node
 * and in words. The node, `cluster status` and `cluster doctor` all use this text.
 *
 *    (lost-commits (1 (leader 2) (commit 57)))
 */
import {
  getField,
  getIntegerField,
  list,
  type Sexp,
  type SexpList,
  tagged,
} from "../base/sexpr.ts";

export type LostCommits = {
  /** The node that has the entries. */
  readonly node: number;
  /** The leader that lacks them. */
  readonly leader: number;
  /** The commit index of `node`. */
  readonly commit: number;
};

/** Returns the fields for a status: none if there is nothing to report. */
export function lostCommitsToSexp(reports: readonly LostCommits[]): readonly SexpList[] {
  const rows = reports.map(({ node, leader, commit }) =>
    list(node, tagged("leader", leader), tagged("commit", commit)),
  );
  return rows.length === 0 ? [] : [tagged("lost-commits", ...rows)];
}

export function lostCommitsOfSexp(status: Sexp): readonly LostCommits[] {
  return (getField(status, "lost-commits") ?? []).flatMap((row) => {
    const node = row.kind === "list" ? row.items[0] : undefined;
    const leader = getIntegerField(row, "leader");
    const commit = getIntegerField(row, "commit");
    if (node?.kind !== "integer" || leader === null || commit === null) return [];
    return [{ node: node.value, leader, commit }];
  });
}

/** One report for each node that has such entries. Both that node and the leader can report it. */
export const combineLostCommits = (
  statuses: readonly { readonly lostCommits: readonly LostCommits[] }[],
): readonly LostCommits[] => {
  const reports = statuses.flatMap(({ lostCommits }) => lostCommits);
  return [...new Map(reports.map((report) => [report.node, report])).values()];
};

/** A sentence without its capital letter and full stop. */
export const explainLostCommits = ({ node, leader, commit }: LostCommits): string =>
  `acknowledged writes are lost: node ${node} has committed entries up to ${commit} that the log of node ${leader} lacks, and may have their only copy`;

export const formatLostCommitsAdvice = ({ node }: LostCommits): string =>
  `To save them, stop node ${node}, copy its files node${node}.* into a new folder "saved", and run ` +
  `\`rusty-boat cluster recover --data saved --from ${node} --out recovered\`. ` +
  `Do not restart or replace node ${node} before that.`;
