/**
 * An alternative to the `Authorization` header, which a browser needs for a reverse proxy's HTTP
 * Basic authentication. If a request has this header, the response has it too, with the value
 * "received". The web UI can thus tell a wrong key from a header that did not arrive.
 */
export const keyHeader = "rusty-boat-authorization";

/**
 * The web UI sends this value in both headers, to learn without exposing a key whether
 * `Authorization` reaches the gateway.
 */
export const probeValue = "Bearer probe";

/** Replaces "received" if a proxy has removed or replaced the `Authorization` header of a probe. */
export const keyHeaderNeeded = "needed";

/** Adds the response headers that depend on how the request has sent its key. */
export function addKeyHeaders({ headers: sent }: Request, { headers }: Response): void {
  const isNeeded = sent.get(keyHeader) === probeValue && sent.get("authorization") !== probeValue;
  if (sent.has(keyHeader)) headers.set(keyHeader, isNeeded ? keyHeaderNeeded : "received");
  // No cache knows that `keyHeader` is a credential, and nginx's ignores `Authorization` as well.
  if (authorizationsOf(sent).length > 0 && !headers.has("cache-control"))
    headers.set("cache-control", "no-store");
}

/**
 * Returns the header values that may carry a request's key. `Authorization` comes first, because a
 * proxy may use it to replace the visitor's key.
 */
export const authorizationsOf = (headers: Headers): readonly string[] =>
  ["authorization", keyHeader]
    .flatMap((name) => headers.get(name) ?? [])
    // A browser adds the proxy's credentials by itself, even to a request from another site.
    .filter((value) => !/^Basic /i.test(value));

/**
 * The header that HTTP requires in a response with status 401. Browsers show a login prompt for
 * schemes such as Basic, but not for Bearer.
 */
export const challenge = { "www-authenticate": 'Bearer realm="rusty-boat"' } as const;
