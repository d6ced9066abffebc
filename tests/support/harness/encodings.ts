/** The encodings and line endings with which editors and shells save text files. */

const utf16 = (text: string): Buffer => Buffer.from(text, "utf16le");
const crlf = (text: string): string => text.replaceAll("\n", "\r\n");

export const savedForms: readonly (readonly [name: string, save: (text: string) => Uint8Array])[] =
  [
    ["UTF-8", (text) => Buffer.from(text)],
    ["UTF-8 with CR", (text) => Buffer.from(text.replaceAll("\n", "\r"))],
    ["UTF-8 with a BOM and CRLF", (text) => Buffer.from(`\ufeff${crlf(text)}`)],
    ["UTF-16LE with a BOM and CRLF", (text) => utf16(`\ufeff${crlf(text)}`)],
    ["UTF-16BE with a BOM", (text) => utf16(`\ufeff${text}`).swap16()],
  ];
