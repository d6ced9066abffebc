/**
 * Generates mutants and picks a random sample of them. Stryker generates most of them. This file
 * adds mutants that remove a statement or an operand.
 */
import { Instrumenter } from "@stryker-mutator/instrumenter";
import { hashOf, readCached, writeCached } from "./cache.ts";
import { childrenOf, isAndOr, type Node, parseSource } from "./syntax.ts";

export type Change = {
  readonly mutator: string;
  readonly start: number;
  readonly end: number;
  readonly replacement: string;
};

export type GeneratedMutant = Change & { readonly path: string };

export const applyChange = (source: string, { start, end, replacement }: Change): string =>
  source.slice(0, start) + replacement + source.slice(end);

/** Returns the 1-based line number of an offset. */
export const lineAt = (source: string, offset: number): number =>
  source.slice(0, offset).split("\n").length;

/**
 * An exclusion list that matches every mutator. Stryker still reports excluded mutants, but skips
 * the slow step of building them into a copy of the file.
 */
const everyMutator = Object.assign([], { includes: () => true });
const silentLogger = new Proxy({}, { get: () => () => false });

async function strykerChanges(source: string): Promise<readonly Change[]> {
  const { mutants } = await new Instrumenter(silentLogger as never).instrument(
    [{ name: "source.ts", content: source, mutate: true }],
    { plugins: null, excludedMutations: everyMutator, ignorers: [], legacyDecorators: false },
  );
  const lineStarts = [0, ...[...source.matchAll(/\n/g)].map(({ index }) => index + 1)];
  return mutants.map(({ mutatorName, location: { start, end }, replacement }) => ({
    mutator: mutatorName,
    start: lineStarts[start.line]! + start.column,
    end: lineStarts[end.line]! + end.column,
    // Parentheses are needed because the new operator has a different precedence.
    replacement: mutatorName === "LogicalOperator" ? `(${replacement})` : replacement,
  }));
}

const isRemovable = (node: Node): boolean =>
  /^(Expression|Return|Throw|Break|Continue)Statement$/.test(node.type) &&
  node.expression?.callee?.type !== "Super";

function* removals(parent: Node): Generator<Change> {
  const children = childrenOf(parent);
  // Removing a block's only statement would be redundant, because Stryker already empties every
  // block.
  const isAlone = parent.type === "BlockStatement" && children.length === 1;
  for (const { node, isInList } of children) {
    const { start, end } = node;
    if (isRemovable(node) && !isAlone) {
      yield { mutator: "RemovedStatement", start, end, replacement: isInList ? "" : "{}" };
    }
    if (isAndOr(parent) && !(isAndOr(node) && node.operator === parent.operator)) {
      yield { mutator: "RemovedOperand", start, end, replacement: `${parent.operator === "&&"}` };
    }
    yield* removals(node);
  }
}

/** Returns all mutations of the source, without duplicates. */
export async function generateChanges(source: string): Promise<readonly Change[]> {
  const all = [...(await strykerChanges(source)), ...removals(parseSource(source))];
  const byEffect = new Map(all.map((one) => [`${one.start} ${one.end} ${one.replacement}`, one]));
  return [...byEffect.values()];
}

export async function mutantsOf(path: string, source: string): Promise<GeneratedMutant[]> {
  const name = `changes-${hashOf(source, await Bun.file(import.meta.path).text())}`;
  const changes = readCached<Change[]>(name) ?? writeCached(name, await generateChanges(source));
  return changes.map((change) => ({ ...change, path }));
}

/**
 * Picks `count` mutants uniformly at random. For a given seed, a smaller sample is a prefix of a
 * larger one.
 */
export function draw(
  mutants: readonly GeneratedMutant[],
  { seed, count }: { readonly seed: number; readonly count: number },
): readonly GeneratedMutant[] {
  return mutants
    .map((mutant) => ({ mutant, rank: hashOf(seed, mutant) }))
    .sort((a, b) => (a.rank < b.rank ? -1 : 1))
    .slice(0, count)
    .map(({ mutant }) => mutant);
}

/**
 * Parses the output of `git diff --unified=0` and returns the added and changed line numbers for
 * each file.
 */
export function parseChangedLines(diff: string): ReadonlyMap<string, ReadonlySet<number>> {
  const linesByPath = new Map<string, Set<number>>();
  let lines = new Set<number>();
  for (const row of diff.split("\n")) {
    if (row.startsWith("+++ ")) {
      lines = new Set();
      linesByPath.set(row.slice("+++ b/".length), lines);
    }
    const [, first, count = "1"] = /^@@ \S+ \+(\d+)(?:,(\d+))? @@/.exec(row) ?? [];
    if (first === undefined) continue;
    for (let at = 0; at < Number(count); at++) lines.add(Number(first) + at);
  }
  return linesByPath;
}
