/**
 * Measures what an object keeps in memory by counting the objects that are reachable through each
 * of its fields, at any depth and including private fields. Tests compare two such measurements to
 * find collections that grow without bound.
 */
import { afterAll, beforeAll } from "bun:test";
import { generateHeapSnapshot } from "bun";

/**
 * Object counts keyed by field path, such as `.server.#peers.#sources.address`. The elements of a
 * collection are counted under the collection's path.
 */
export type HeldObjects = ReadonlyMap<string, number>;

/** JavaScriptCore's heap snapshot format. Each node and each edge takes up four array elements. */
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

/** Matches the heap classes that represent code or engine internals rather than data. */
const programClasses =
  /^(Structure.*|Function|.*GlobalObject|.*Executable|.*CodeBlock|JS.*Environment|SymbolTable)$/;

const liveMaps = new Set<WeakRef<Map<unknown, unknown>>>();

/**
 * Tracks every `Map` that the calling file's tests create, because a heap snapshot does not include
 * the contents of maps.
 *
 * The built-in `Map` is restored for later test files, because creating a `WeakRef` keeps each map
 * alive until the next event loop iteration.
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

/**
 * Runs `work` while each tracked map's values are copied into an array property, where a heap
 * snapshot can see them.
 */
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
 * Counts the objects that are reachable from `content`. Each object is counted once, under its
 * shortest path. Paths for which `isSkipped` returns true are not followed.
 */
export function heldObjects(content: object, isSkipped: (path: string) => boolean): HeldObjects {
  const root = new HeapRoot(content);
  const heap = withVisibleValues(() => generateHeapSnapshot()) as unknown as HeapSnapshot;
  const { nodes, nodeClassNames, edges, edgeTypes, edgeNames } = heap;
  const classes = new Map<number, string>();
  for (let at = 0; at < nodes.length; at += 4)
    classes.set(nodes[at]!, nodeClassNames[nodes[at + 2]!]!);
  /** The offset of each node's first edge. Edges are sorted by their source node. */
  const firstEdgeOf = new Map<number, number>();
  for (let at = 0; at < edges.length; at += 4)
    if (edges[at] !== edges[at - 4]) firstEdgeOf.set(edges[at]!, at);
  const held = new Map<string, number>();
  const [rootId] = [...classes].find(([, name]) => name === root.constructor.name)!;
  const visited = new Set<number>();
  for (let level = [{ id: rootId, path: "" }]; level.length > 0;) {
    const next: typeof level = [];
    // Sort by path, so that an object with several references is always counted under the same
    // path.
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
