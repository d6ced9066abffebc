/**
 * An alias keeps a name of an earlier release working. The parser and `Output` apply the aliases; commands, help and
 * completion know only the current names. `table.ts` lists them.
 */

export type JsonObject = Readonly<Record<string, unknown>>;

/**
 * The value of an old field: the name of its replacement in the same object, or a function of that object and of the whole
 * result. If the value is undefined, the field is not printed.
 */
type FieldSource = string | ((object: JsonObject, result: JsonObject) => unknown);

/** By the path of the old field: `rev`, `error.why`, `items[].rev`. */
export type FieldAliases = Readonly<Record<string, FieldSource>>;

/** The part of an alias that `Output` applies. `Alias` (command.ts) adds the old words of a command line. */
export type OutputAlias = {
  /** Names without the program's: `client put`. */
  readonly commands: readonly string[];
  readonly fields?: FieldAliases;
  /** Fields that had another name in s-expressions than in JSON. */
  readonly sexprFields?: FieldAliases;
  /** The old name of each renamed event. The event is printed under both names. */
  readonly events?: Readonly<Record<string, string>>;
};

/** The command of aliases that apply to all commands. */
export const everyCommand = "*";

/** The aliases of one command, which has its full name or, at the prompt, that without the program's. */
export function aliasesOf<A extends OutputAlias>(
  table: readonly A[],
  command: string,
): readonly A[] {
  const name = command.replace(/^rusty-boat /, "");
  return table.filter(({ commands }) => commands.includes(name) || commands.includes(everyCommand));
}

export const isJsonObject = (value: unknown): value is JsonObject =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Returns a function that adds the old fields to a result. `unprinted` has values that only old fields show. */
export function createFieldAdder(
  lists: readonly FieldAliases[],
): (result: unknown, unprinted?: JsonObject) => unknown {
  const rules = lists.flatMap(Object.entries).map(([path, source]) => ({
    path: path.replaceAll("[]", "").split("."),
    source: source as FieldSource,
  }));
  return (result, unprinted = {}) => {
    if (!isJsonObject(result)) return result;
    const whole = { ...unprinted, ...result };
    const add = (value: unknown, path: readonly string[], source: FieldSource): unknown => {
      if (Array.isArray(value)) return value.map((item) => add(item, path, source));
      if (!isJsonObject(value)) return value;
      const name = path[0]!;
      const current = value[name];
      if (path.length > 1)
        return current == null ? value : { ...value, [name]: add(current, path.slice(1), source) };
      // A current field keeps its meaning. Old fields follow the current ones, so these keep their positions too.
      if (current !== undefined) return value;
      const old = typeof source === "string" ? value[source] : source(value, whole);
      return old === undefined ? value : { ...value, [name]: old };
    };
    return rules.reduce<unknown>((value, { path, source }) => add(value, path, source), result);
  };
}
