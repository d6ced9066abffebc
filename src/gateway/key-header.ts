/**
 * The header in which the web UI sends its key. It has the same value as `Authorization`, which the
 * browser needs for a reverse proxy's HTTP Basic authentication.
 */
export const keyHeader = "rusty-boat-authorization";

/** Returns the value of the header that carries a request's key, or null if it has no key. */
export function authorizationOf(headers: Headers): string | null {
  const value = headers.get(keyHeader) ?? headers.get("authorization");
  // A browser adds the proxy's credentials by itself, even to a request from another site.
  return /^Basic /i.test(value ?? "") ? null : value;
}
