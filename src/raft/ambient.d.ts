/**
 * The only runtime globals available to src/raft and the modules it imports, because its tsconfig
 * does not load any runtime's types. All of them are free of side effects.
 */
declare const Buffer: {
  from(bytes: Uint8Array): { toString(encoding: "base64"): string };
  readonly prototype: { toString(encoding: "latin1", from: number, to: number): string };
};

declare class TextEncoder {
  encode(text: string): Uint8Array;
}

declare class TextDecoder {
  constructor(label: "utf-8", options: { fatal: true; ignoreBOM: true });
  decode(bytes: Uint8Array): string;
}
