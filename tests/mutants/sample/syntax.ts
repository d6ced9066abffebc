/** The syntax tree of a source file, as far as the generator of mutants and the probes need it. */
import { parse } from "@babel/parser";

export type Node = {
  readonly type: string;
  readonly start: number;
  readonly end: number;
  readonly operator?: string;
  readonly expression?: Node;
  readonly callee?: Node;
  readonly key?: Node;
  readonly id?: Node | null;
  readonly left?: Node;
};

/** A node with the field of its parent that holds it. */
export type Child = { readonly node: Node; readonly field: string; readonly isInList: boolean };

export const parseSource = (text: string): Node =>
  parse(text, {
    sourceType: "module",
    plugins: ["typescript"],
    attachComment: false,
    createParenthesizedExpressions: true,
  }).program as unknown as Node;

const isNode = (value: unknown): value is Node => typeof (value as Node | null)?.type === "string";

/** In the order of the text. */
export function childrenOf(parent: Node): readonly Child[] {
  const children: Child[] = [];
  for (const [field, value] of Object.entries(parent)) {
    const isInList = Array.isArray(value);
    for (const node of isInList ? value : [value]) {
      if (isNode(node)) children.push({ node, field, isInList });
    }
  }
  return children.sort((a, b) => a.node.start - b.node.start);
}

export const isAndOr = (node: Node): boolean =>
  node.type === "LogicalExpression" && node.operator !== "??";
