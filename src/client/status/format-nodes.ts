/** Formats node IDs as `node 2`, `nodes 2 and 3` or `nodes 2, 3 and 4`. */
export function formatNodes(ids: readonly number[]): string {
  const sorted = ids.toSorted((a, b) => a - b);
  if (sorted.length === 1) return `node ${sorted[0]}`;
  return `nodes ${sorted.slice(0, -1).join(", ")} and ${sorted.at(-1)}`;
}
