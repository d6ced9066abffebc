/**
 * Matches the tokens of a JSON text. Unlike `JSON.parse`, splitting a text into tokens keeps every
 * number as it was written.
 */
export const jsonToken = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
