/** The JSON form of a value. `JSON.stringify` writes `{}` or `null` for much that it cannot represent; here that is an error. */
import { type Argument, argumentError } from "./arguments.ts";
import { BoatError } from "./errors.ts";

/** What would be lost, and what the caller can do. */
type Loss = readonly [what: string, advice: string];

const convert = "convert it to a plain object, or give it a method toJSON";
const bytesAdvice = "store bytes as the whole value, or encode them as base64";
const streamLoss: Loss = ["a stream", "read it first, and pass its bytes or text"];

/** By the name in `Object.prototype.toString`, which also holds for subclasses, and for objects of other realms such as Jest's. */
const lossesByTag = new Map<string, Loss>([
  ["Map", ["a Map", "pass Object.fromEntries(map) or [...map]"]],
  ["Set", ["a Set", "pass [...set]"]],
  ["Promise", ["a Promise", "await it first"]],
  ["Blob", ["a Blob", "pass await blob.arrayBuffer()"]],
  ["File", ["a File", "pass await file.arrayBuffer()"]],
  ["Error", ["an Error", "pass its fields, such as { message: error.message }"]],
  ["RegExp", ["a RegExp", "pass its source and flags"]],
  ["ArrayBuffer", ["an ArrayBuffer", bytesAdvice]],
  ["SharedArrayBuffer", ["a SharedArrayBuffer", bytesAdvice]],
  ["ReadableStream", streamLoss],
  ["WeakMap", ["a WeakMap", convert]],
  ["WeakSet", ["a WeakSet", convert]],
]);

/** @internal */
export const tagOf = (value: unknown): string => Object.prototype.toString.call(value).slice(8, -1);

/** @internal Fields that are undefined, and methods beside data, are left out as in `JSON.stringify`. */
export function toJson(root: unknown, { call, name }: Argument): string {
  /** The objects that contain the current value, and their keys. */
  const [ancestors, keys]: [unknown[], string[]] = [[], []];
  const refuse = ([what, advice]: Loss): never => {
    const path = keys
      .slice(1)
      .map((key) =>
        /^[A-Za-z_$][\w$]*$/.test(key)
          ? `.${key}`
          : /^\d+$/.test(key)
            ? `[${key}]`
            : `[${JSON.stringify(key)}]`,
      );
    const rule = `\`${name}${path.join("")}\` is ${what}, which JSON cannot represent: ${advice}`;
    throw argumentError(rule, call, "value-not-json");
  };
  // `value` is the result of toJSON, if there is such a method.
  function check(this: Record<string, unknown>, key: string, value: unknown): unknown {
    if (typeof value === "string" || typeof value === "boolean" || Number.isFinite(value))
      return value;
    while (ancestors.length > 0 && ancestors.at(-1) !== this) ancestors.pop();
    keys.length = ancestors.length;
    keys.push(key);
    if (value === null) {
      if (tagOf(this[key]) === "Date") refuse(["an invalid Date", "pass a valid one, or null"]);
      return value;
    }
    const isField = ancestors.length > 0 && !Array.isArray(this);
    if (
      value === undefined
        ? ancestors.length > 0
        : typeof value === "function" && isField && hasData(this)
    )
      return value;
    if (ancestors.includes(value)) refuse(["a circular reference", "leave it out"]);
    const loss = lossOf(value);
    if (loss !== null) refuse(loss);
    ancestors.push(value);
    return value;
  }
  try {
    return JSON.stringify(root, check);
  } catch (cause) {
    if (cause instanceof BoatError) throw cause;
    // A getter or a toJSON has thrown, or the value is nested too deeply.
    const text = `${call}: \`${name}\` cannot be converted to JSON: ${cause}`;
    throw new BoatError(text, { code: "value-not-json", applied: "no", cause });
  }
}

const hasData = (object: object): boolean =>
  Object.values(object).some((field) => typeof field !== "function");

function lossOf(value: unknown): Loss | null {
  if (value === undefined) return ["undefined", "pass null, or delete the key"];
  if (typeof value === "function") return ["a function", "call it, and pass its result"];
  if (Array.isArray(value)) return null;
  const tag = tagOf(value);
  if (tag === "Number")
    return Number.isFinite(Number(value)) ? null : [`${value}`, "pass a string or null"];
  if (tag === "BigInt") return ["a BigInt", "convert it to a string or a number"];
  if (tag === "Symbol") return ["a symbol", "pass a string"];
  if (tag === "String" || tag === "Boolean") return null;
  if (ArrayBuffer.isView(value)) return [`binary data (${tag})`, bytesAdvice];
  return lossesByTag.get(tag) ?? lossOfObject(value as Record<string, unknown>, tag);
}

function lossOfObject(object: Record<string, unknown>, tag: string): Loss | null {
  const prototype = Object.getPrototypeOf(object);
  const isPlain = prototype === null || Object.getPrototypeOf(prototype) === null;
  if (isPlain && tag === "Object") return null;
  if (typeof object["then"] === "function") return lossesByTag.get("Promise")!;
  if (typeof object["pipe"] === "function" && typeof object["on"] === "function") return streamLoss;
  if (Object.keys(object).length > 0) return null;
  // Its data is in private fields, in getters, or in the runtime.
  const name = tag === "Object" ? object.constructor?.name || tag : tag;
  return [`an instance of ${name} without public fields`, convert];
}
