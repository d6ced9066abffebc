/**
 * Browser replacements for the globals `Buffer` and `setImmediate`. They cover only the parts that
 * the client, the replica and the simulator use.
 */

function latin1Slice(this: Uint8Array, from: number, to: number): string {
  let text = "";
  for (let at = from; at < to; at++) text += String.fromCharCode(this[at]!);
  return text;
}

function latin1Write(this: Uint8Array, text: string, at: number, length: number): void {
  for (let byte = 0; byte < length; byte++) this[at + byte] = text.charCodeAt(byte);
}

function copy(this: Uint8Array, target: Uint8Array, at: number, from: number, to: number): void {
  target.set(this.subarray(from, to), at);
}

function compare(one: Uint8Array, other: Uint8Array): number {
  const length = Math.min(one.length, other.length);
  for (let at = 0; at < length; at++)
    if (one[at] !== other[at]) return one[at]! < other[at]! ? -1 : 1;
  return Math.sign(one.length - other.length);
}

export const Buffer = { prototype: { latin1Slice, latin1Write, copy }, compare };

/**
 * Runs `callback` in a later task, using a `MessageChannel`. Browsers delay nested `setTimeout`
 * calls by 4 ms, and by a second or more in a hidden tab. Unlike timers, channel messages are not
 * delayed.
 */
export function setImmediate(callback: () => void): void {
  const { port1, port2 } = new MessageChannel();
  port1.addEventListener("message", () => {
    port1.close();
    callback();
  });
  port1.start();
  port2.postMessage(null);
}
