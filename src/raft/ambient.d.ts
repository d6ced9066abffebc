/**
 * Declares the only runtime globals that src/raft and its imports can use. The tsconfig for
 * src/raft loads no runtime's types, so no other globals are visible. None of the declared globals
 * has side effects.
 */
declare const Buffer: {
  readonly prototype: { toString(encoding: "latin1", from: number, to: number): string };
};

declare class TextEncoder {
  encode(text: string): Uint8Array;
}

declare class TextDecoder {
  constructor(label: "utf-8", options: { fatal: true; ignoreBOM: true });
  decode(bytes: Uint8Array): string;
}
