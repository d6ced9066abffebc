/**
 * Instruments a source file with probes. A probe is one byte in a memory-mapped file that is shared
 * with threads and child processes.
 *
 * A probe is set when a piece of code runs, when a condition is true or false, or when both
 * operands of a comparison such as `<` are equal. Probes therefore show in which tests a mutant
 * could behave differently from the original.
 */
import { type Child, childrenOf, isAndOr, type Node, parseSource } from "./syntax.ts";

export type Probe = {
  readonly event: "runs" | "true" | "false" | "equal";
  readonly start: number;
  readonly end: number;
  /**
   * A name that is unique within the file, and usually unaffected by edits elsewhere in the file.
   */
  readonly name: string;
};

export type Probed = {
  /** The file's probes. The first probe is set when the file is loaded. */
  readonly probes: readonly Probe[];
  readonly text: string;
};

const orderings = ["<", "<=", ">", ">="];
const equalities = ["===", "!==", "==", "!="];
const bodyFields = ["body", "consequent", "alternate"];

const header = (path: string, first: number): string =>
  [
    `const __p = (globalThis.__probes ??= globalThis.Bun?.mmap(${JSON.stringify(path)}) ?? []);`,
    "const __truth = (at, value) => ((__p[value ? at : at + 1] = 1), value);",
    "const __order = (at, a, b) => (a < b ? -1 : a > b ? 1 : a <= b ? ((__p[at] = 1), 0) : NaN);",
    `__p[${first}] = 1;`,
  ].join("");

const isCondition = ({ node, field }: Child, parent: Node): boolean =>
  (field === "test" && parent.type !== "SwitchCase") ||
  isAndOr(parent) ||
  isAndOr(node) ||
  (node.type === "BinaryExpression" && [...orderings, ...equalities].includes(node.operator!));

/** Returns whether the expression can be skipped even though the surrounding code runs. */
const isBranch = ({ field }: Child, parent: Node): boolean =>
  (parent.type === "ConditionalExpression" && field !== "test") ||
  (parent.type === "ArrowFunctionExpression" && field === "body") ||
  (["LogicalExpression", "AssignmentPattern"].includes(parent.type) && field === "right") ||
  (/^Class(Private)?Property$/.test(parent.type) && field === "value");

const isStatement = ({ node, field }: Child, parent: Node): boolean =>
  /Statement$|^VariableDeclaration$/.test(node.type) &&
  bodyFields.includes(field) &&
  !["Program", "LabeledStatement", "TSModuleBlock"].includes(parent.type);

/**
 * Returns the instrumented source and its probes. The probes are stored in the file at `path`,
 * starting at byte `first`.
 */
export function addProbes(source: string, { path = "", first = 0 } = {}): Probed {
  const probes: Probe[] = [{ event: "runs", start: 0, end: source.length, name: "" }];
  const counts = new Map<string, number>();
  const parts = [header(path, first)];
  let copied = source.startsWith("#!") ? source.indexOf("\n") : 0;

  const insert = (at: number, text: string): void => {
    parts.push(source.slice(copied, at), text);
    copied = at;
  };
  const add = (event: Probe["event"], { start, end }: Node, scope: string): number => {
    const name = `${scope} ${event} ${source.slice(start, Math.min(end, start + 60)).replaceAll(/\s/g, "")}`;
    counts.set(name, (counts.get(name) ?? 0) + 1);
    return first + probes.push({ event, start, end, name: `${name} ${counts.get(name)}` }) - 1;
  };

  function visit(child: Child, parent: Node, outerScope: string): void {
    const { node } = child;
    const label = /Method$|^FunctionDeclaration$/.test(node.type)
      ? (node.key ?? node.id ?? null)
      : null;
    const scope = label === null ? outerScope : source.slice(label.start, label.end);
    let closing = "";
    const wrap = (before: string, after: string): void => {
      insert(node.start, before);
      closing = after + closing;
    };
    if (node.type === "BlockStatement")
      insert(node.start + 1, `__p[${add("runs", node, scope)}]=1;`);
    else if (isStatement(child, parent)) {
      if (!child.isInList) wrap("{", "}");
      wrap(`__p[${add("runs", node, scope)}]=1;`, "");
    } else if (isBranch(child, parent)) wrap(`(__p[${add("runs", node, scope)}]=1,`, ")");
    if (isCondition(child, parent)) {
      wrap(`__truth(${add("true", node, scope)},`, ")");
      add("false", node, scope);
    }
    const isOrdering = node.type === "BinaryExpression" && orderings.includes(node.operator!);
    if (isOrdering) wrap(`(__order(${add("equal", node, scope)},`, `)${node.operator}0)`);
    for (const inner of childrenOf(node)) {
      if (isOrdering && inner.field === "right") {
        insert(node.left!.end, ",");
        copied = inner.node.start;
      }
      visit(inner, node, scope);
    }
    if (closing !== "") insert(node.end, closing);
  }

  const program = parseSource(source);
  for (const child of childrenOf(program)) visit(child, program, "");
  insert(source.length, "");
  return { probes, text: parts.join("") };
}
