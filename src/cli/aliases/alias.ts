/**
 * An alias keeps a name from an earlier release working. The parser and `Output` apply the aliases,
 * so commands, help and completion deal only with the current names. The aliases are listed in
 * `table.ts`.
 */

export type JsonObject = Readonly<Record<string, unknown>>;

/**
 * Supplies the value of a legacy output field. A string is the name of the field that replaced the
 * legacy field, and is looked up in the same object. A function computes the value from the
 * containing object and the whole result. The legacy field is not printed if its value is
 * undefined.
 */
type FieldSource = string | ((object: JsonObject, result: JsonObject) => unknown);

/**
 * Maps the path of each old field, such as `rev`, `error.why` or `items[].rev`, to the source of
 * its value.
 */
export type FieldAliases = Readonly<Record<string, FieldSource>>;

/**
 * The part of an alias that `Output` applies. `Alias` (command.ts) extends it with old command-line
 * syntax.
 */
export type OutputAlias = {
  /** The commands that the alias applies to, without the program name, such as `client put`. */
  readonly commands: readonly string[];
  readonly fields?: FieldAliases;
  /**
   * Aliases for fields whose old name in s-expression output differed from their old name in JSON
   * output.
   */
  readonly sexprFields?: FieldAliases;
  /** Maps each renamed event to its old name. The event is printed under both names. */
  readonly events?: Readonly<Record<string, string>>;
};

/** A wildcard for `commands` that makes an alias apply to every command. */
export const everyCommand = "*";

/**
 * Returns the aliases that apply to a command. The "rusty-boat " prefix in `command` is optional,
 * since commands at the interactive prompt omit it.
 */
export function aliasesOf<A extends OutputAlias>(
  table: readonly A[],
  command: string,
): readonly A[] {
  const name = command.replace(/^rusty-boat /, "");
  return table.filter(({ commands }) => commands.includes(name) || commands.includes(everyCommand));
}

export const isJsonObject = (value: unknown): value is JsonObject =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/**
 * Returns a function that adds the legacy output fields to a result. That function takes an
 * optional second argument, `unprinted`, with extra values from which the legacy fields can be
 * computed.
 */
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
      // A legacy field never overwrites a current field. Legacy fields go at the end of the object,
      // so that the current fields also keep their positions.
      if (current !== undefined) return value;
      const old = typeof source === "string" ? value[source] : source(value, whole);
      return old === undefined ? value : { ...value, [name]: old };
    };
    return rules.reduce<unknown>((value, { path, source }) => add(value, path, source), result);
  };
}
