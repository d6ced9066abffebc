/** The lines of two outputs that differ. Equal ones at the beginning and the end are left out. */
export function describeDifference(etcd: string, other: string): string {
  const [left, right] = [etcd.split("\n"), other.split("\n")];
  while (left.length > 0 && right.length > 0 && left[0] === right[0]) {
    left.shift();
    right.shift();
  }
  while (left.length > 0 && right.length > 0 && left.at(-1) === right.at(-1)) {
    left.pop();
    right.pop();
  }
  const shown = (prefix: string, lines: readonly string[]): string[] =>
    lines.map((line) => `  ${prefix} ${line.length > 1000 ? `${line.slice(0, 1000)}…` : line}`);
  return [...shown("etcd      ", left), ...shown("rusty-boat", right)].join("\n");
}
