/** Formats a short summary of where two outputs differ. */
const linesMax = 12;
const charactersMax = 600;

/** Shortens output by omitting the middle of a long list of lines and truncating long lines. */
export function abridge(lines: readonly string[]): readonly string[] {
  const half = linesMax / 2;
  const kept =
    lines.length <= linesMax
      ? lines
      : [...lines.slice(0, half), `… ${lines.length - linesMax} lines`, ...lines.slice(-half)];
  return kept.map((line) =>
    line.length > charactersMax ? `${line.slice(0, charactersMax)}…` : line,
  );
}

/** Formats the lines in which two outputs differ, omitting their common beginning and end. */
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
  let equal = 0;
  while (left[0]?.[equal] !== undefined && left[0][equal] === right[0]?.[equal]) equal += 1;
  if (equal > charactersMax / 2)
    for (const lines of [left, right]) lines[0] = `…${lines[0]!.slice(equal - charactersMax / 2)}`;
  const shown = (prefix: string, lines: readonly string[]): string[] =>
    abridge(lines).map((line) => `  ${prefix} ${line}`);
  return [...shown("etcd      ", left), ...shown("rusty-boat", right)].join("\n");
}
