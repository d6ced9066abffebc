/**
 * Sends the web UI's HTTP requests with the user's key in the right header.
 *
 * The key belongs in `Authorization`, which proxies keep out of their logs. If a proxy has its own
 * login, however, that header could replace the proxy's credentials, and the browser would ask
 * for them again. A probe without a key therefore determines whether `keyHeader` is needed.
 */
import { keyHeader, keyHeaderNeeded, probeValue } from "../../gateway/key-header.ts";

export type KeyRequestInit = RequestInit & { readonly key: string };

type HeaderName = "authorization" | typeof keyHeader;

const probeMs = 10_000;

export class KeyRequests {
  /** Null until a probe has had a clear result. */
  #header: HeaderName | null = null;

  async send(url: string, { key, ...init }: KeyRequestInit): Promise<Response> {
    const sendIn = (header: HeaderName): Promise<Response> =>
      fetch(url, { ...init, headers: { [header]: `Bearer ${key}` } });
    this.#header ??= await chooseHeader().catch(() => null);
    if (this.#header === keyHeader) {
      const first = await sendIn(keyHeader);
      // A proxy may drop unknown headers, and older gateways ignore this one. A refused request has
      // no effect, so it is safe to repeat.
      if (!isRefusal(first) || first.headers.has(keyHeader)) return first;
    }
    const response = await sendIn("authorization");
    if (response.ok) this.#header = "authorization";
    return response;
  }
}

const isRefusal = ({ status }: Response): boolean => status === 401 || status === 403;

/**
 * Requests the web UI itself, which needs no key. The request omits the browser's credentials, so a
 * proxy's login refuses it without a prompt. Returns null if the gateway is unreachable.
 */
async function chooseHeader(): Promise<HeaderName | null> {
  const response = await fetch(location.origin + location.pathname, {
    method: "HEAD",
    headers: { authorization: probeValue, [keyHeader]: probeValue },
    credentials: "omit",
    redirect: "manual",
    cache: "no-store",
    signal: AbortSignal.timeout(probeMs),
  });
  const hasLogin = isRefusal(response) || response.type === "opaqueredirect";
  if (hasLogin || response.headers.get(keyHeader) === keyHeaderNeeded) return keyHeader;
  return response.ok ? "authorization" : null;
}
