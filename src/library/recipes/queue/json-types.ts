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
 * What a handler may return besides `Result`: a value whose JSON is a `Result`, a value of an
 * unknown type, and anything if `Result` is void.
 */
export type OtherResult<Returned, Result> =
  unknown extends Awaited<Returned>
    ? Returned
    : [Received<Awaited<Returned>>] extends [Result]
      ? Returned
      : IsVoid<Result> extends true
        ? Returned
        : never;

type Nothing = ReturnType<() => void>;
type Received<Value> = Value extends Nothing ? undefined : Parsed<Value>;
type IsVoid<Result> = [Result, Nothing] extends [Nothing, Result] ? true : false;
