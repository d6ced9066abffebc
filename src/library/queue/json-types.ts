/** Types that describe a job's data and result after a round trip through JSON. */

declare const source: unique symbol;

type Parsed<Value> = Value extends { toJSON(): infer Converted }
  ? Converted
  : Value extends readonly unknown[]
    ? number extends Value["length"]
      ? Parsed<Value[number]>[]
      : { -readonly [At in keyof Value]: Parsed<Value[At]> }
    : Value extends string | number | boolean | null | undefined
      ? Value
      : Value extends object
        ? {
            [Name in keyof Value as Value[Name] extends Method ? never : Name]: Parsed<Value[Name]>;
          }
        : Value;

type Method = (...values: never[]) => unknown;

/**
 * The type of a value after a round trip through JSON: a Date becomes a string, and methods are
 * dropped. With `queue<AsJson<Mail>>`, `add` accepts a `Mail`, and the handler receives the
 * converted type.
 */
export type AsJson<Value> = Value extends object
  ? Parsed<Value> & { readonly [source]?: Value }
  : Value;

/**
 * The type of job data that `add` accepts. This is normally just `Data`. If `Data` is
 * `AsJson<Value>`, `add` also accepts the original `Value`.
 */
export type JobInput<Data> =
  Data | (Data extends unknown ? NonNullable<Data[keyof Data & typeof source]> : never);

/**
 * The types that a handler may return besides `Result`. The check is lenient: a return type is
 * accepted if at least one of its values could be a `Result` after conversion to JSON. For example,
 * `string` is accepted if `Result` is a union of string literals.
 */
export type OtherResult<Returned, Result> = Returned &
  Allowed<Result>[IsImpossible<Awaited<Returned>, Result> extends true ? Any : "possible"];

/**
 * A lookup table that `OtherResult` uses instead of a conditional type. In generic code, TypeScript
 * would leave a conditional type unresolved and reject every handler.
 *
 * `OtherResult` therefore uses its condition only to choose an index into this table, either `any`
 * or "possible". In generic code, TypeScript ignores the `any` branch and uses "possible", so the
 * handler is accepted.
 */
type Allowed<Result> = { possible: Any; [impossible: string]: Result };
type Any = ReturnType<typeof JSON.parse>;

type IsImpossible<Value, Result> = [Value] extends [never]
  ? false
  : true extends IsVoid<Result> | Overlaps<Value, Result, []>
    ? false
    : true;

/**
 * Evaluates to a union that includes `true` if some member of `Value` could be a member of
 * `Result`. `Depth` limits the recursion for recursive types.
 */
type Overlaps<Value, Result, Depth extends 0[]> = Depth["length"] extends 6
  ? true
  : unknown extends Value
    ? true
    : Value extends Result
      ? true
      : Value extends Nothing
        ? undefined extends Result
          ? true
          : false
        : Value extends { toJSON(): infer Converted }
          ? Overlaps<Converted, Result, [...Depth, 0]>
          : Result extends unknown
            ? MembersOverlap<Value, Result, [...Depth, 0]>
            : never;

type MembersOverlap<Value, Result, Depth extends 0[]> = Result extends Primitive
  ? Result extends Value
    ? true
    : false
  : Value extends Primitive
    ? false
    : [keyof Value] extends [never]
      ? true
      : Result extends readonly (infer Wanted)[]
        ? Value extends readonly (infer Item)[]
          ? Overlaps<Item, Wanted, Depth> | ([Item] extends [never] ? true : false)
          : false
        : [WrongFields<Value, Result, Depth>] extends [never]
          ? true
          : false;

/**
 * The names of the fields of `Result` that are missing from `Value` or have an incompatible type
 * there.
 */
type WrongFields<Value, Result, Depth extends 0[]> = {
  [Name in keyof Result]-?: true extends Overlaps<FieldOf<Value, Name>, Result[Name], Depth>
    ? never
    : Name;
}[keyof Result];

/**
 * The type of the field `Name` in `Value`. If `Name` is `string`, as it is for an index signature,
 * this is the union of all field types in `Value`.
 */
type FieldOf<Value, Name> = Name extends keyof Value
  ? Value[Name]
  : string extends Name
    ? Value[keyof Value]
    : undefined;

type Primitive = string | number | boolean | null | undefined;
type Nothing = ReturnType<() => void>;
type IsVoid<Result> = [Result, Nothing] extends [Nothing, Result] ? true : false;
