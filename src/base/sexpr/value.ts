/**
 * S-expressions, the notation for status, logs, `inspect`, test scenarios and failure reports. Each value has only one
 * representation: the dotted list `(a . (b c))` becomes `(a b c)`, so that equal values give equal text.
 */
import { assert } from "../assert.ts";
import { decodeUtf8 } from "../bytes.ts";
import { isPrintableText, isSymbolToken } from "./tokens.ts";

export type Sexp =
  | { readonly kind: "symbol"; readonly name: string }
  /** A safe integer. Fractions are not supported. */
  | { readonly kind: "integer"; readonly value: number }
  | { readonly kind: "string"; readonly text: string }
  | { readonly kind: "bytes"; readonly bytes: Uint8Array }
  | { readonly kind: "list"; readonly items: readonly Sexp[] }
  /** `(a b . c)`: at least one item, and a tail that is no list. */
  | { readonly kind: "dotted"; readonly items: readonly Sexp[]; readonly tail: Sexp };

export type SexpList = Extract<Sexp, { kind: "list" }>;

/** The constructors also accept plain numbers, strings and bytes. */
export type SexpInput = Sexp | number | string | Uint8Array;

export function symbol(name: string): Sexp {
  assert(isSymbolToken(name), "the name is valid as a symbol");
  return { kind: "symbol", name };
}

export function integer(value: number): Sexp {
  assert(Number.isSafeInteger(value), "the value is a safe integer");
  return { kind: "integer", value: value === 0 ? 0 : value };
}

export const string = (text: string): Sexp => ({ kind: "string", text });

/** Does not copy `value`. */
export const bytes = (value: Uint8Array): Sexp => ({ kind: "bytes", bytes: value });

export const list = (...items: readonly SexpInput[]): SexpList => listFrom(items);

export const listFrom = (items: readonly SexpInput[]): SexpList => ({
  kind: "list",
  items: items.map(toSexp),
});

/** `(name item item …)`. */
export const tagged = (name: string, ...items: readonly SexpInput[]): SexpList => ({
  kind: "list",
  items: [symbol(name), ...items.map(toSexp)],
});

/** `(items … . tail)`, or a plain list if `tail` is a list. */
export function dottedList(items: readonly SexpInput[], tail: SexpInput): Sexp {
  assert(items.length > 0, "a dotted list has an item before the dot");
  const before = items.map(toSexp);
  const after = toSexp(tail);
  if (after.kind === "list") return { kind: "list", items: [...before, ...after.items] };
  if (after.kind !== "dotted") return { kind: "dotted", items: before, tail: after };
  return { kind: "dotted", items: [...before, ...after.items], tail: after.tail };
}

function toSexp(input: SexpInput): Sexp {
  if (typeof input === "number") return integer(input);
  if (typeof input === "string") return string(input);
  return input instanceof Uint8Array ? bytes(input) : input;
}

/** Returns a string if the bytes are printable UTF-8, otherwise bytes. Does not copy `value`. */
export function stringOrBytes(value: Uint8Array): Sexp {
  const text = decodeUtf8(value);
  return text !== null && isPrintableText(text) ? string(text) : bytes(value);
}

/** Returns a symbol if the text is a valid symbol, otherwise a string. */
export const symbolOrString = (text: string): Sexp =>
  isSymbolToken(text) ? { kind: "symbol", name: text } : string(text);

export function headSymbol(value: Sexp): string | null {
  if (value.kind !== "list" && value.kind !== "dotted") return null;
  const head = value.items[0];
  return head?.kind === "symbol" ? head.name : null;
}

/** Returns the values after the name in the first item `(name …)` of a list, or null if there is no such item. */
export function getField(value: Sexp, name: string): readonly Sexp[] | null {
  if (value.kind !== "list") return null;
  for (const item of value.items) {
    if (item.kind === "list" && headSymbol(item) === name) return item.items.slice(1);
  }
  return null;
}

/** Returns the values of `getField` as a list, so that its fields can be read. It is empty if there is no such item. */
export const getListField = (value: Sexp, name: string): SexpList => ({
  kind: "list",
  items: getField(value, name) ?? [],
});

/** Returns the integer of an item such as `(term 3)`, or null. */
export function getIntegerField(value: Sexp, name: string): number | null {
  const only = getSingleValue(value, name);
  return only?.kind === "integer" ? only.value : null;
}

/** Returns the text of an item such as `(role leader)` or `(role "leader")`, or null. */
export function getTextField(value: Sexp, name: string): string | null {
  const only = getSingleValue(value, name);
  if (only?.kind === "symbol") return only.name;
  return only?.kind === "string" ? only.text : null;
}

function getSingleValue(value: Sexp, name: string): Sexp | null {
  const parts = getField(value, name);
  return parts?.length === 1 ? (parts[0] ?? null) : null;
}
