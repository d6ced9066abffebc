/**
 * Tells the keys without a namespace from those of namespaces.
 *
 * Keyv 5 stores a key as `NAMESPACE:KEY`, and Keyv 6 as `NAMESPACE::KEY`. A key without a namespace,
 * such as `user:1`, can therefore look like a key of Keyv 5. Its value then ends with a mark. The
 * mark is whitespace, so a reader that does not remove it can still parse the value.
 */

/** @internal A key as Keyv passes it to the store, and its stored value. */
export type Pair = { readonly key: string; readonly value: string };

/** @internal */
export const keyv6Separator = "::";

const mark = "\t\r \t\n";

/**
 * @internal Returns the value to store for a key without a namespace. A key with the separator of
 * Keyv 6 always belongs to a namespace.
 */
export const withMark = ({ key, value }: Pair): string =>
  typeof value === "string" && key.includes(":") && !key.includes(keyv6Separator)
    ? value + mark
    : value;

/** @internal */
export const withoutMark = (value: string): string =>
  value.endsWith(mark) ? value.slice(0, -mark.length) : value;

/** @internal */
export const hasNoNamespace = ({ key, value }: Pair): boolean =>
  !key.includes(":") || value.endsWith(mark);
