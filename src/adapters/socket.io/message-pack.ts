/** The default encoding of the messages between servers. */
import { Packr } from "msgpackr/pack";

/** Without `copyBuffers`, the binary values of a message would be views of one buffer. */
const packr = new Packr({ useRecords: false, variableMapSize: true, copyBuffers: true });

/** @internal */
export const messagePack = {
  encode: (message: unknown): Uint8Array => packr.pack(toPlain(message)),
  decode: (bytes: Uint8Array): unknown => packr.unpack(bytes),
};

/** @internal Keeps what Socket.IO would send to a local socket: binary data, and what JSON keeps. */
export function toPlain(value: unknown): unknown {
  if (typeof value === "function" || typeof value === "symbol") return undefined;
  if (typeof value !== "object" || value === null || value instanceof Date) return value;
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if ("toJSON" in value && typeof value.toJSON === "function") return toPlain(value.toJSON());
  if (Array.isArray(value)) return value.map(toPlain);
  const plain: Record<string, unknown> = {};
  for (const name of Object.keys(value)) {
    const field = toPlain((value as Record<string, unknown>)[name]);
    if (field === undefined) continue;
    // An assignment to `__proto__` would set the prototype.
    if (name === "__proto__")
      Object.defineProperty(plain, name, { value: field, enumerable: true });
    else plain[name] = field;
  }
  return plain;
}
