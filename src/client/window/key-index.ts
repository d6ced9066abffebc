/**
 * Holds one item for each key or range of keys, and finds the items that overlap a key or a range.
 *
 * The index is a trie that splits a node only when a search for a range would have to scan it. A
 * client that uses no ranges therefore pays for a single `Map`.
 */
import { covers, type Keys, overlaps, type Span } from "./footprint.ts";

export type Indexed = { readonly keys: Keys };

/** Once a node has been split, it keeps only the items whose prefix ends at that node. */
type Node<Item> = {
  byKey: Map<string, Item>;
  ranges: Item[];
  children: Map<string, Node<Item>> | null;
};

const limits = { scannedItemsMax: 16, depthMax: 256 } as const;

const createNode = <Item>(): Node<Item> => ({ byKey: new Map(), ranges: [], children: null });
const prefixOf = (keys: Keys): string => (typeof keys === "string" ? keys : keys.prefix);

export class KeyIndex<Item extends Indexed> {
  readonly #root = createNode<Item>();

  /** Adds an item. The index must have no other item with the same keys. */
  add(item: Item): void {
    insert(this.#locate(item.keys), item);
  }

  /** Returns the item with exactly these keys. */
  get(keys: Keys): Item | undefined {
    const node = this.#locate(keys);
    if (typeof keys === "string") return node.byKey.get(keys);
    return node.ranges.find((item) => covers(item.keys, keys) && covers(keys, item.keys));
  }

  /** Calls `visit` for each item that overlaps the keys, and removes the item if it returns false. */
  visit(keys: Keys, visit: (item: Item) => boolean): void {
    const last = this.#locate(keys);
    const prefix = prefixOf(keys);
    for (let node = this.#root, depth = 0; node !== last; depth++) {
      visitRanges(node, keys, visit);
      node = childOf(node, prefix[depth]!);
    }
    if (typeof keys !== "string") return visitSubtree(last, keys, visit);
    visitRanges(last, keys, visit);
    const item = last.byKey.get(keys);
    if (item !== undefined && !visit(item)) last.byKey.delete(keys);
  }

  items(node: Node<Item> = this.#root): Item[] {
    const items = [...node.byKey.values(), ...node.ranges];
    if (node.children === null) return items;
    return items.concat(...Array.from(node.children.values(), (child) => this.items(child)));
  }

  /** Returns the node that holds the keys. For a range, that node has few unrelated items. */
  #locate(keys: Keys): Node<Item> {
    const prefix = prefixOf(keys);
    let node = this.#root;
    for (let depth = 0; depth < prefix.length && depth < limits.depthMax; depth++) {
      if (node.children === null) {
        const isSmall = node.byKey.size + node.ranges.length <= limits.scannedItemsMax;
        if (typeof keys === "string" || isSmall) break;
        split(node, depth);
      }
      node = childOf(node, prefix[depth]!);
    }
    return node;
  }
}

function insert<Item extends Indexed>(node: Node<Item>, item: Item): void {
  if (typeof item.keys === "string") node.byKey.set(item.keys, item);
  else node.ranges.push(item);
}

function childOf<Item>(node: Node<Item>, character: string): Node<Item> {
  node.children ??= new Map();
  const child = node.children.get(character) ?? createNode();
  node.children.set(character, child);
  return child;
}

function split<Item extends Indexed>(node: Node<Item>, depth: number): void {
  const items = [...node.byKey.values(), ...node.ranges];
  node.byKey = new Map();
  node.ranges = [];
  for (const item of items) {
    const character = prefixOf(item.keys)[depth];
    insert(character === undefined ? node : childOf(node, character), item);
  }
}

function visitRanges<Item extends Indexed>(
  node: Node<Item>,
  keys: Keys,
  visit: (item: Item) => boolean,
): void {
  if (node.ranges.length === 0) return;
  node.ranges = node.ranges.filter((item) => !overlaps(keys, item.keys as Span) || visit(item));
}

function visitSubtree<Item extends Indexed>(
  node: Node<Item>,
  span: Span,
  visit: (item: Item) => boolean,
): void {
  visitRanges(node, span, visit);
  for (const [key, item] of node.byKey)
    if (overlaps(key, span) && !visit(item)) node.byKey.delete(key);
  for (const [character, child] of node.children ?? []) {
    visitSubtree(child, span, visit);
    const isEmpty = child.byKey.size + child.ranges.length + (child.children?.size ?? 0) === 0;
    if (isEmpty) node.children?.delete(character);
  }
}
