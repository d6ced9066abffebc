/**
 * Messages end up in terminals and in logs, and they quote what users have passed. Every error and every line of a log passes
 * through here, so that no single message can give away a key or control a terminal.
 */

/** The forms of platform/secret-text.ts, also if a few digits are missing. */
const keyText =
  /((?:peer|operator|client|reader):|(?:named|child):[\w.-]{1,64}:[0-9a-f]{32}:)(?:[0-9a-f]+:)?[0-9a-f]{48,}/gi;
const privateKey =
  /(-----BEGIN [A-Z ]*PRIVATE KEY-----)[\s\S]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)/g;

/** Keeps the beginning, which says what kind of key it is. */
export const hideKeys = (text: string): string =>
  text.replace(keyText, "$1<hidden>").replace(privateKey, "$1<hidden>");

/** Control characters other than tab and line feed, and the marks that reorder a line. */
const controls = /[^\t\n -~\xa0-\u2027\u202f-\u2065\u206a-\uffff]/g;

const hexOf = (code: number, digits: number): string => code.toString(16).padStart(digits, "0");

export function escapeCharacter(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  return code < 0x100 ? `\\x${hexOf(code, 2)}` : `\\u{${hexOf(code, 1)}}`;
}

export const escapeTerminalControls = (text: string): string =>
  text.replace(controls, escapeCharacter);

export const toSafeMessage = (text: string): string => escapeTerminalControls(hideKeys(text));

/** `JSON.stringify` leaves the control characters above 0x7e as they are. The escaped text has the same value. */
export const formatJson = (value: unknown): string =>
  JSON.stringify(value).replace(controls, (found) => `\\u${hexOf(found.charCodeAt(0), 4)}`);
