/** The subset of the syntax tree that the mutant generator and the probes need. */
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

/** A child node, with the name of the parent's field that contains it. */
export type Child = { readonly node: Node; readonly field: string; readonly isInList: boolean };

export const parseSource = (text: string): Node =>
  parse(text, {
    sourceType: "module",
    plugins: ["typescript"],
    attachComment: false,
    createParenthesizedExpressions: true,
  }).program as unknown as Node;

const isNode = (value: unknown): value is Node => typeof (value as Node | null)?.type === "string";

/** Returns a node's children in source order. */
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
