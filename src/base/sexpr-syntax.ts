/**
 * Two-way descriptions of s-expressions. A syntax both formats a typed value and parses it, so the
 * two directions cannot disagree. The main user is a node's status (protocol/status.ts).
 *
 *    struct({ node: integer, lag: optional("lag", integer) })     2 (lag 7)
 *    listField("peers", parenthesized(…))                         (peers (2 (lag 7)) (3))
 *
 * The text may come from another release, so parsing never throws. It ignores unknown fields and
 * additional items, and treats a malformed field like a missing one.
 */
import {
  findField,
  type Sexp,
  integer as sexpInteger,
  string,
  symbol,
  symbolOrString,
} from "./sexpr.ts";

export type Syntax<Value> = {
  /** Appends the value's items to the list that is being built. */
  format(value: Value, items: Sexp[]): void;
  /**
   * Reads the value from a list's items, or returns undefined if it is missing or malformed. An atom
   * is at the position `at`, whereas a field is found by its name.
   */
  parse(items: readonly Sexp[], at: number): Value | undefined;
  /** Set if a struct is valid without this member. */
  readonly isOptional?: true;
};

export type ValueOf<Declaration> = Declaration extends Syntax<infer Value> ? Value : never;

export function formatItems<Value>(syntax: Syntax<Value>, value: Value): Sexp[] {
  const items: Sexp[] = [];
  syntax.format(value, items);
  return items;
}

// Atoms

/** Creates the syntax of a value that is written as exactly one item. */
export const atom = <Value>(
  format: (value: Value) => Sexp,
  parse: (item: Sexp) => Value | undefined,
): Syntax<Value> => ({
  format: (value, items) => items.push(format(value)),
  parse: (items, at) => (items[at] === undefined ? undefined : parse(items[at])),
});

export const integer: Syntax<number> = atom(sexpInteger, (item) =>
  item.kind === "integer" ? item.value : undefined,
);

const textOf = (item: Sexp): string | undefined =>
  item.kind === "symbol" ? item.name : item.kind === "string" ? item.text : undefined;

/** Text that is written in quotes. */
export const text: Syntax<string> = atom(string, textOf);

/** Text that is written as a symbol. */
export const word: Syntax<string> = atom(symbolOrString, textOf);

export const oneOf = <const Word extends string>(...words: readonly Word[]): Syntax<Word> =>
  atom<Word>(symbol, (item) => words.find((one) => one === textOf(item)));

/** Writes null as the symbol `none`. */
export const orNone = <Value>(inner: Syntax<Value>): Syntax<Value | null> => ({
  format: (value, items) =>
    value === null ? word.format("none", items) : inner.format(value, items),
  parse: (items, at) => (word.parse(items, at) === "none" ? null : inner.parse(items, at)),
});

/** Writes another type in the syntax of `inner`. `from` can reject a value by returning undefined. */
export const convert = <Inner, Value>(
  inner: Syntax<Inner>,
  to: (value: Value) => Inner,
  from: (inner: Inner) => Value | undefined,
): Syntax<Value> => ({
  format: (value, items) => inner.format(to(value), items),
  parse(items, at) {
    const value = inner.parse(items, at);
    return value === undefined ? undefined : from(value);
  },
});

// Lists

/** Any number of values. The parser skips the items that do not match. */
export const many = <Value>(element: Syntax<Value>): Syntax<readonly Value[]> => ({
  format(values, items) {
    for (const value of values) element.format(value, items);
  },
  parse: (items) =>
    items.map((item) => element.parse([item], 0)).filter((value) => value !== undefined),
});

export const parenthesized = <Value>(inner: Syntax<Value>): Syntax<Value> =>
  atom(
    (value) => ({ kind: "list", items: formatItems(inner, value) }),
    (item) => (item.kind === "list" ? inner.parse(item.items, 0) : undefined),
  );

export type Struct<Value> = {
  readonly [Name in keyof Value as undefined extends Value[Name] ? never : Name]: Value[Name];
} & {
  readonly [Name in keyof Value as undefined extends Value[Name] ? Name : never]?: Value[Name];
};

/**
 * An object whose members are written in the order of their declaration. Atoms must precede fields.
 * An undefined member is not written.
 */
export function struct<Value>(
  members: { readonly [Name in keyof Value]: Syntax<Value[Name]> },
): Syntax<Struct<Value>> {
  const names = Object.keys(members);
  const syntaxes = Object.values<Syntax<unknown>>(members);
  return {
    format(value: Record<string, unknown>, items) {
      for (let at = 0; at < names.length; at++) {
        const member = value[names[at]!];
        if (member !== undefined) syntaxes[at]!.format(member, items);
      }
    },
    parse(items) {
      const value: Record<string, unknown> = {};
      for (let at = 0; at < names.length; at++) {
        const member = syntaxes[at]!.parse(items, at);
        if (member !== undefined) value[names[at]!] = member;
        else if (syntaxes[at]!.isOptional !== true) return undefined;
      }
      return value as Struct<Value>;
    },
  };
}

// Fields, which have the form `(name item …)`

/** A field without which the enclosing struct is malformed. */
export function required<Value>(name: string, inner: Syntax<Value>): Syntax<Value> {
  const head = symbol(name);
  return {
    format(value, items) {
      const own = [head];
      inner.format(value, own);
      items.push({ kind: "list", items: own });
    },
    parse(items) {
      const own = findField(items, name);
      return own === null ? undefined : inner.parse(own, 0);
    },
  };
}

export const optional = <Value>(name: string, inner: Syntax<Value>): Syntax<Value | undefined> => ({
  ...required(name, inner),
  isOptional: true,
});

/** A field that reads as `fallback` if it is missing. It is not written if `isOmitted` says so. */
export function withDefault<Value>(
  name: string,
  inner: Syntax<Value>,
  fallback: NoInfer<Value>,
  isOmitted: (value: Value) => boolean = () => false,
): Syntax<Value> {
  const field = required(name, inner);
  return {
    format: (value, items) => isOmitted(value) || field.format(value, items),
    parse: (items, at) => field.parse(items, at) ?? fallback,
  };
}

/** A field that is left out if its value is null. */
export const nullable = <Value>(name: string, inner: Syntax<Value>): Syntax<Value | null> =>
  withDefault<Value | null>(name, inner, null, (value) => value === null);

/** A field with a list of values. The field is omitted if the list is empty. */
export const listField = <Value>(name: string, element: Syntax<Value>): Syntax<readonly Value[]> =>
  withDefault(name, many(element), [], (values) => values.length === 0);

/** The field `(name)`, which is left out if its value is false. */
export const flag = (name: string): Syntax<boolean> =>
  withDefault<boolean>(name, { format: () => {}, parse: () => true }, false, (isSet) => !isSet);
