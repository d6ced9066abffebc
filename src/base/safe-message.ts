/**
 * Sanitizes messages, which often quote user input and end up in terminals and logs. Every error
 * and log line passes through this module, so that no message can leak a secret key or inject
 * terminal control sequences.
 */

/**
 * Matches secret keys in the formats of platform/secret-text.ts, even if a few digits are missing.
 */
const keyText =
  /((?:peer|operator|client|reader):|(?:named|child):[\w.-]{1,64}:[0-9a-f]{32}:)(?:[0-9a-f]+:)?[0-9a-f]{48,}/gi;
/** Matches the private keys of encrypted backups. */
const ageKey = /(AGE-SECRET-KEY-)[0-9A-Z-]{20,}/gi;
const privateKey =
  /(-----BEGIN [A-Z ]*PRIVATE KEY-----)[\s\S]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)/g;

/** Redacts secret keys in a message. The prefix that identifies the type of key stays visible. */
export const hideKeys = (text: string): string =>
  text
    .replace(keyText, "$1<hidden>")
    .replace(ageKey, "$1<hidden>")
    .replace(privateKey, "$1<hidden>");

/**
 * Matches control characters other than tab and line feed, and bidirectional marks that can reorder
 * a line.
 */
const controls = /[^\t\n -~\xa0-\u2027\u202f-\u2065\u206a-\uffff]/g;

const hexOf = (code: number, digits: number): string => code.toString(16).padStart(digits, "0");

export function escapeCharacter(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  return code < 0x100 ? `\\x${hexOf(code, 2)}` : `\\u{${hexOf(code, 1)}}`;
}

export const escapeTerminalControls = (text: string): string =>
  text.replace(controls, escapeCharacter);

export const toSafeMessage = (text: string): string => escapeTerminalControls(hideKeys(text));

/**
 * Like `JSON.stringify`, but also escapes the control characters above 0x7e. The extra escapes do
 * not change the value that the result parses to.
 */
export const formatJson = (value: unknown): string =>
  JSON.stringify(value).replace(controls, (found) => `\\u${hexOf(found.charCodeAt(0), 4)}`);
