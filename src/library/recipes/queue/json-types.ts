/** Types for what JSON makes of the data and the result of a job. */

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
 * The value as it arrives through JSON: a Date is a string, and methods are gone. With
 * `queue<AsJson<Mail>>`, `add` takes a `Mail`, and the handler gets this type.
 */
export type AsJson<Value> = Value extends object
  ? Parsed<Value> & { readonly [source]?: Value }
  : Value;

/** What can be added to a queue with this data: the data, or the value in its `AsJson`. */
export type JobInput<Data> =
  | Data
  | (Data extends unknown ? NonNullable<Data[keyof Data & typeof source]> : never);

/**
 * What a handler may return besides `Result`: anything that can be a `Result` after JSON, such as a
 * `string` for a union of words. Only a type that can never be one is an error.
 */
export type OtherResult<Returned, Result> = Returned &
  Allowed<Result>[IsImpossible<Awaited<Returned>, Result> extends true ? Any : "possible"];

/**
 * A conditional type would reject every handler in generic code, where it stays unresolved. As an
 * index, it counts as "possible" there, because TypeScript ignores a branch that is `any`.
 */
type Allowed<Result> = { possible: Any; [impossible: string]: Result };
type Any = ReturnType<typeof JSON.parse>;

type IsImpossible<Value, Result> = [Value] extends [never]
  ? false
  : true extends IsVoid<Result> | Overlaps<Value, Result, []>
    ? false
    : true;

/** Includes `true` if a member of the union `Value` can be a member of `Result`. `Depth` bounds recursive types. */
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

/** The fields of `Result` that `Value` lacks, or has with a type that cannot match. */
type WrongFields<Value, Result, Depth extends 0[]> = {
  [Name in keyof Result]-?: true extends Overlaps<FieldOf<Value, Name>, Result[Name], Depth>
    ? never
    : Name;
}[keyof Result];

/** For an index signature of the result, `Name` is `string`, and any field may be the one that matches. */
type FieldOf<Value, Name> = Name extends keyof Value
  ? Value[Name]
  : string extends Name
    ? Value[keyof Value]
    : undefined;

type Primitive = string | number | boolean | null | undefined;
type Nothing = ReturnType<() => void>;
type IsVoid<Result> = [Result, Nothing] extends [Nothing, Result] ? true : false;
