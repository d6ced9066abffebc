/** The encodings and line endings with which editors and shells save text files. */

const utf16 = (text: string): Buffer => Buffer.from(text, "utf16le");
const utf32 = (text: string): Buffer =>
  Buffer.from(Uint32Array.from(text, (character) => character.codePointAt(0)!).buffer);
const crlf = (text: string): string => text.replaceAll("\n", "\r\n");

export const savedForms: readonly (readonly [name: string, save: (text: string) => Uint8Array])[] =
  [
    ["UTF-8", (text) => Buffer.from(text)],
    ["UTF-8 with CR", (text) => Buffer.from(text.replaceAll("\n", "\r"))],
    ["UTF-8 with a BOM and CRLF", (text) => Buffer.from(`\ufeff${crlf(text)}`)],
    ["UTF-16LE with a BOM and CRLF", (text) => utf16(`\ufeff${crlf(text)}`)],
    ["UTF-16BE with a BOM", (text) => utf16(`\ufeff${text}`).swap16()],
    ["UTF-16LE", utf16],
    ["UTF-16BE", (text) => utf16(text).swap16()],
    ["UTF-32LE with a BOM", (text) => utf32(`\ufeff${text}`)],
    ["UTF-32BE", (text) => utf32(text).swap32()],
  ];
