/**
 * Serializes values as JSON, with two differences from `JSON.stringify`. First, a value that JSON
 * cannot represent causes an error instead of becoming `{}` or `null`. Second, serialization stops
 * as soon as the output exceeds a length limit.
 */
import { type Argument, argumentError, fieldError, tagOf } from "./arguments.ts";
import { BoatError, shorten } from "./errors.ts";

/**
 * @internal A limit on the output length. `rule` completes the error message "`value` must be …".
 */
export type JsonLimit = { readonly lengthMax: number; readonly rule: string };

/** A description of a value that JSON cannot represent, and advice on what to pass instead. */
type Loss = readonly [what: string, advice: string];

const convert = "convert it to a plain object, or give it a toJSON method";
const bytesAdvice = "encode it as base64, or `put` the bytes as a value of their own";
const circularLoss: Loss = ["a circular reference", "omit it"];
/**
 * Stands for an invalid Date. `toJSON` returns null for such a Date. That null is replaced with
 * this symbol so that the invalid Date can be reported instead of passing as an ordinary null.
 */
const invalidDate = Symbol("invalid Date");
const streamLoss: Loss = ["a stream", "read it first, and pass its bytes or text"];

/**
 * Built-in types that JSON cannot represent, keyed by their `Object.prototype.toString` tag. The
 * tag also matches subclasses, and objects from other realms such as Jest's sandbox.
 */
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

const previewLimit: JsonLimit = { lengthMax: 100_000, rule: "" };
const { isRawJSON } = JSON as { readonly isRawJSON?: (value: unknown) => boolean };

/**
 * @internal Serializes a value as JSON, or throws a BoatError if data would be lost or the limit is
 * exceeded. As in `JSON.stringify`, undefined fields are omitted. Methods are omitted too, as long
 * as the object also has data fields.
 */
export function toJson(root: unknown, argument: Argument, limit: JsonLimit): string {
  const writer = new JsonWriter(argument, limit, "refuse");
  try {
    writer.writeRoot(root);
  } catch (cause) {
    if (cause instanceof BoatError) throw cause;
    // A getter or a `toJSON` method threw, or the value is nested too deeply.
    const { call, name } = argument;
    const text = `${call}: \`${name}\` cannot be converted to JSON: ${shorten(`${cause}`)}`;
    throw new BoatError(text, { code: "value-not-json", applied: "no", cause });
  }
  return writer.text;
}

/**
 * @internal Returns a possibly truncated JSON preview of any value, for use in a message. Never
 * throws.
 */
export function previewJson(root: unknown): string {
  const writer = new JsonWriter({ call: "", name: "" }, previewLimit, "describe");
  try {
    writer.writeRoot(root);
    return writer.text;
  } catch {
    return writer.text && `${writer.text}…`;
  }
}

class JsonWriter {
  text = "";
  readonly #argument: Argument;
  readonly #limit: JsonLimit;
  readonly #onLoss: "refuse" | "describe";
  /**
   * The objects that enclose the current value, outermost first. `#path` holds the key being
   * written in each of them.
   */
  readonly #ancestors: object[] = [];
  readonly #path: (string | number)[] = [];

  constructor(argument: Argument, limit: JsonLimit, onLoss: "refuse" | "describe") {
    this.#argument = argument;
    this.#limit = limit;
    this.#onLoss = onLoss;
  }

  writeRoot(root: unknown): void {
    this.#write(this.#convert(root, ""));
    this.#checkRoom(0);
  }

  #checkRoom(length: number): void {
    if (this.text.length + length > this.#limit.lengthMax)
      throw fieldError(this.#argument, this.#limit.rule, "value-too-long");
  }

  /**
   * Returns the result of the value's `toJSON` method, or the value itself if it has no such
   * method.
   */
  #convert(value: unknown, key: string | number): unknown {
    const type = typeof value;
    if (value === null || (type !== "object" && type !== "function" && type !== "bigint"))
      return value;
    const { toJSON } = value as { readonly toJSON?: unknown };
    if (typeof toJSON !== "function") return value;
    // Check the size first, because `toJSON` on a Buffer (or a Buffer polyfill) allocates an array
    // with one number per byte.
    const isBuffer = ArrayBuffer.isView(value) && "readUInt8" in value;
    if (isBuffer) this.#checkRoom(value.byteLength);
    const converted: unknown = toJSON.call(value, `${key}`);
    // A Buffer's own JSON form is read back as a plain object, so the Buffer counts as binary data.
    // An application may have replaced `toJSON` with one that returns base64.
    if (isBuffer && (converted as { type?: unknown } | null)?.type === "Buffer") return value;
    return converted === null && tagOf(value) === "Date" ? invalidDate : converted;
  }

  #write(value: unknown): void {
    if (typeof value === "string") this.#writeString(value);
    else if (value === null || typeof value === "boolean" || Number.isFinite(value))
      this.text += value;
    else if (this.#ancestors.includes(value as object)) this.#writeLoss(circularLoss);
    else if (Array.isArray(value)) this.#writeArray(value);
    else if (isLiteral(value)) this.#writeObject(value);
    else {
      const loss = lossOf(value);
      if (loss !== null) this.#writeLoss(loss);
      else if (value instanceof String) this.#writeString(`${value}`);
      else if (isScalarObject(value as object)) this.text += JSON.stringify(value);
      else this.#writeObject(value as Record<string, unknown>);
    }
  }

  #writeString(text: string): void {
    this.#checkRoom(text.length);
    this.text += quoteString(text);
  }

  #writeArray(array: readonly unknown[]): void {
    const depth = this.#ancestors.push(array) - 1;
    this.text += "[";
    for (let at = 0, { length } = array; at < length; at++) {
      this.#checkRoom(1);
      this.#path[depth] = at;
      if (at > 0) this.text += ",";
      this.#write(this.#convert(array[at], at) ?? null);
    }
    this.text += "]";
    this.#ancestors.pop();
  }

  #writeObject(object: Record<string, unknown>): void {
    const depth = this.#ancestors.push(object) - 1;
    let isFirst = true;
    let omitsMethods: boolean | undefined;
    this.text += "{";
    for (const key of Object.keys(object)) {
      const value = this.#convert(object[key], key);
      if (typeof value === "function") omitsMethods ??= hasData(object);
      if (value === undefined || (typeof value === "function" && omitsMethods === true)) continue;
      this.#path[depth] = key;
      this.#checkRoom(key.length);
      this.text += `${isFirst ? "" : ","}${quoteString(key)}:`;
      isFirst = false;
      this.#write(value);
    }
    this.text += "}";
    this.#ancestors.pop();
  }

  #writeLoss([what, advice]: Loss): void {
    if (this.#onLoss === "describe") {
      this.#writeString(`(${what})`);
      return;
    }
    const { call, name } = this.#argument;
    const path = shorten(this.#path.slice(0, this.#ancestors.length).map(formatKey).join(""));
    const rule = `\`${name}${path}\` is ${what}, which JSON cannot represent: ${advice}`;
    throw argumentError(rule, call, "value-not-json");
  }
}

/**
 * Matches any character that JSON may need to escape. All surrogates are included, because unpaired
 * surrogates must be escaped.
 */
const mayNeedEscape = /[^ !#-[\]-\ud7ff]/;

/**
 * Quotes a string for JSON. For short strings, checking for special characters is faster than
 * calling `JSON.stringify`.
 */
const quoteString = (text: string): string =>
  text.length > 64 || mayNeedEscape.test(text) ? JSON.stringify(text) : `"${text}"`;

/**
 * Returns whether the value is a plain object. This common case can skip the checks in `lossOf`.
 */
const isLiteral = (value: unknown): value is Record<string, unknown> =>
  typeof value === "object" &&
  Object.getPrototypeOf(value) === Object.prototype &&
  !(Symbol.toStringTag in (value as object));

function formatKey(key: string | number): string {
  if (typeof key === "number" || /^\d+$/.test(key)) return `[${key}]`;
  return /^[A-Za-z_$][\w$]*$/.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`;
}

/** Returns whether the object is a boxed primitive or a result of `JSON.rawJSON`. */
function isScalarObject(object: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(object);
  if (prototype === null) return isRawJSON?.(object) === true;
  return ["Number", "String", "Boolean"].includes(tagOf(object));
}

const hasData = (object: object): boolean =>
  Object.values(object).some((field) => typeof field !== "function");

function lossOf(value: unknown): Loss | null {
  if (value === undefined) return ["undefined", "pass null instead"];
  if (value === invalidDate) return ["an invalid Date", "pass a valid one, or null"];
  if (typeof value === "function") return ["a function", "call it, and pass its result"];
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
  // The object keeps its data in private fields, getters or internal slots, so it would be
  // serialized as `{}`.
  const name = tag === "Object" ? object.constructor?.name || tag : tag;
  return [`an instance of ${name} without public fields`, convert];
}
