/**
 * An alternative to the `Authorization` header, which a browser needs for a reverse proxy's HTTP
 * Basic authentication. If a request has this header, the response has it too, with the value
 * "received". The web UI can thus tell a wrong key from a header that did not arrive.
 */
export const keyHeader = "rusty-boat-authorization";

/**
 * Returns the header values that may carry a request's key. `Authorization` comes first, because a
 * proxy may use it to replace the visitor's key.
 */
export const authorizationsOf = (headers: Headers): readonly string[] =>
  ["authorization", keyHeader]
    .flatMap((name) => headers.get(name) ?? [])
    // A browser adds the proxy's credentials by itself, even to a request from another site.
    .filter((value) => !/^Basic /i.test(value));
