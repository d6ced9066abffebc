/** Makes immutable copies of values that several callers share. */

/** `Object.freeze` does not protect the contents of a Map, a Set or a Date from these methods. */
const mutatingMethod = /^(set|add|delete|clear|getOrInsert)/;

/**
 * @internal Returns a deeply frozen copy of the plain objects, arrays, Maps, Sets and Dates in a value.
 * The original is not frozen, because a schema can return the application's own objects, such as a
 * default. Instances of other classes are kept as they are, because their methods may need to write.
 */
export function frozenCopy<T>(root: T): T {
  if (typeof root !== "object") return root;
  const copies = new Map<object, object>();
  const copyOf = (value: unknown): unknown => {
    if (typeof value !== "object" || value === null) return value;
    const copy = copies.get(value) ?? startCopy(value);
    if (copy !== null) copies.set(value, copy);
    return copy ?? value;
  };
  const result = copyOf(root) as T;
  // The loop also visits the copies that it adds, so a deeply nested value needs no recursion.
  for (const [source, copy] of copies) {
    if (copy instanceof Map)
      for (const [key, item] of source as typeof copy) copy.set(copyOf(key), copyOf(item));
    else if (copy instanceof Set) for (const item of source as typeof copy) copy.add(copyOf(item));
    else if (Array.isArray(copy)) for (const item of source as unknown[]) copy.push(copyOf(item));
    else
      for (const [name, item] of Object.entries(copy))
        if (typeof item === "object") Reflect.set(copy, name, copyOf(item));
    freeze(copy);
  }
  return result;
}

/** Returns an empty collection or a shallow copy, or null for an instance of another class. */
function startCopy(value: object): object | null {
  const prototype: object | null = Object.getPrototypeOf(value);
  // These two checks also recognize the objects of another realm, as in Jest.
  if (Array.isArray(prototype)) return [];
  if (prototype === null || Object.getPrototypeOf(prototype) === null)
    return Object.setPrototypeOf({ ...value }, prototype);
  if (prototype === Map.prototype) return new Map();
  if (prototype === Set.prototype) return new Set();
  return prototype === Date.prototype ? new Date(value as Date) : null;
}

function freeze(copy: object): void {
  if (copy instanceof Map || copy instanceof Set || copy instanceof Date)
    for (const name of Object.getOwnPropertyNames(Object.getPrototypeOf(copy)))
      if (mutatingMethod.test(name)) Object.defineProperty(copy, name, { value: refuseChange });
  Object.freeze(copy);
}

function refuseChange(): never {
  throw new TypeError("this value is frozen; copy it before you change it");
}
