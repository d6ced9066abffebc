/**
 * What an object holds in memory, its private fields included: the number of objects behind each of
 * its fields, at any depth. A test compares two of these lists to find collections that grow
 * without end.
 */
import { afterAll, beforeAll } from "bun:test";
import { generateHeapSnapshot } from "bun";

/**
 * Number of objects by path, such as `.server.#peers.#sources.address`. Elements of collections
 * have the path of the collection.
 */
export type HeldObjects = ReadonlyMap<string, number>;

/** The format of JavaScriptCore: four numbers per node and per edge. */
type HeapSnapshot = {
  readonly nodes: readonly number[];
  readonly nodeClassNames: readonly string[];
  readonly edges: readonly number[];
  readonly edgeTypes: readonly string[];
  readonly edgeNames: readonly string[];
};

class HeapRoot {
  readonly content: object;

  constructor(content: object) {
    this.content = content;
  }
}

/** Classes of objects that belong to the program, not to its data. */
const programClasses =
  /^(Structure.*|Function|.*GlobalObject|.*Executable|.*CodeBlock|JS.*Environment|SymbolTable)$/;

const liveMaps = new Set<WeakRef<Map<unknown, unknown>>>();

/**
 * A heap snapshot lacks the contents of maps. So this records all maps that the tests of the
 * calling file create. Later files must get the runtime's `Map` again: a WeakRef keeps each of
 * these maps alive until the next turn of the event loop.
 */
export function observeMaps(): void {
  const RuntimeMap = Map;
  beforeAll(() => {
    globalThis.Map = class<Key, Value> extends RuntimeMap<Key, Value> {
      constructor(entries?: Iterable<readonly [Key, Value]> | null) {
        super(entries);
        liveMaps.add(new WeakRef(this));
      }
    } as MapConstructor;
  });
  afterAll(() => {
    globalThis.Map = RuntimeMap;
    liveMaps.clear();
  });
}

/** Makes the values of all maps visible as elements of an array while `work` runs. */
function withVisibleValues<Result>(work: () => Result): Result {
  const maps = [...liveMaps].flatMap((ref) => {
    const map = ref.deref();
    if (map === undefined) liveMaps.delete(ref);
    return map ?? [];
  });
  for (const map of maps) Object.assign(map, { values_: [...map.values()] });
  try {
    return work();
  } finally {
    for (const map of maps) Reflect.deleteProperty(map, "values_");
  }
}

/**
 * Counts each object once, at its shortest path. Does not visit the fields for which `isSkipped`
 * returns true.
 */
export function heldObjects(content: object, isSkipped: (path: string) => boolean): HeldObjects {
  const root = new HeapRoot(content);
  const heap = withVisibleValues(() => generateHeapSnapshot()) as unknown as HeapSnapshot;
  const { nodes, nodeClassNames, edges, edgeTypes, edgeNames } = heap;
  const classes = new Map<number, string>();
  for (let at = 0; at < nodes.length; at += 4)
    classes.set(nodes[at]!, nodeClassNames[nodes[at + 2]!]!);
  /** Edges are sorted by the node where they begin. */
  const firstEdgeOf = new Map<number, number>();
  for (let at = 0; at < edges.length; at += 4)
    if (edges[at] !== edges[at - 4]) firstEdgeOf.set(edges[at]!, at);
  const held = new Map<string, number>();
  const [rootId] = [...classes].find(([, name]) => name === root.constructor.name)!;
  const visited = new Set<number>();
  for (let level = [{ id: rootId, path: "" }]; level.length > 0; ) {
    const next: typeof level = [];
    // An object that several fields refer to must always count at the same path.
    for (const { id, path } of level.sort((a, b) => (a.path < b.path ? -1 : 1))) {
      if (visited.has(id)) continue;
      visited.add(id);
      held.set(path, (held.get(path) ?? 0) + 1);
      for (let at = firstEdgeOf.get(id) ?? edges.length; edges[at] === id; at += 4) {
        const to = edges[at + 1]!;
        const type = edgeTypes[edges[at + 2]!]!;
        if (type === "Variable" || programClasses.test(classes.get(to)!)) continue;
        const name = type === "Property" ? edgeNames[edges[at + 3]!]! : "";
        const pathOfNext = name === "" || name === "values_" ? path : `${path}.${name}`;
        if (!visited.has(to) && !isSkipped(pathOfNext)) next.push({ id: to, path: pathOfNext });
      }
    }
    level = next;
  }
  return held;
}
