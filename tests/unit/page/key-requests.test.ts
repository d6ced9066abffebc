/**
 * Tests which header carries the web UI's key behind each kind of proxy. See
 * tests/long/browser/reverse-proxy.test.ts for a real browser and real proxies.
 */
import { afterEach, expect, test } from "bun:test";
import { addKeyHeaders, authorizationsOf, keyHeader } from "../../../src/gateway/key-header.ts";
import { KeyRequests } from "../../../src/page/live/key-requests.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(() => {
  restoreStubs();
  delete globalThis.location;
});

const page = "http://page.test/boat/";
const respond = (status: number) => new Response(null, { status });

function gateway(request): Response {
  const hasKey = authorizationsOf(request.headers).includes("Bearer key-1");
  const response = respond(request.url === page || hasKey ? 200 : 401);
  addKeyHeaders(request, response);
  return response;
}

const oldGateway = ({ url, headers }) =>
  respond(url === page || headers.get("authorization") === "Bearer key-1" ? 200 : 401);

const without = (name: string) => (request) => {
  request.headers.delete(name);
  return gateway(request);
};

const login =
  (status: number, next = gateway) =>
  (request) =>
    request.credentials === "omit" ? respond(status) : next(request);

function redirectingLogin(request) {
  if (request.credentials !== "omit") return gateway(request);
  return request.redirect === "manual" ? { type: "opaqueredirect", status: 0 } : respond(200);
}

const cachedLogin = (request) =>
  request.url === page && request.cache !== "no-store" ? respond(200) : login(401)(request);

/** Returns a function that sends a key, and lists the requests that it has caused. */
function behind(proxy) {
  globalThis.location = new URL(page);
  const sent = [];
  stub(globalThis, "fetch", async (url, init) => {
    const names = Object.keys(init.headers).filter((name) => init.headers[name].includes("key-"));
    sent.push(names.join() || "probe");
    return proxy({ ...init, url, headers: new Headers(init.headers) });
  });
  const requests = new KeyRequests();
  return async (key: string) => {
    const response = await requests.send(`${page}session`, { key }).catch(() => null);
    return [...sent.splice(0), response?.status];
  };
}

test.each([
  ["no login", "authorization", gateway],
  ["an older gateway", "authorization", oldGateway],
  ["a filter for unknown headers", "authorization", without(keyHeader)],
  ["a login that responds with 401", keyHeader, login(401)],
  ["a login that responds with 403", keyHeader, login(403)],
  ["a login, and the page is cached", keyHeader, cachedLogin],
  ["a login page", keyHeader, redirectingLogin],
  ["its own use for Authorization", keyHeader, without("authorization")],
])("if the proxy has %s, wrong and right keys are sent only in %s", async (_, header, proxy) => {
  const send = behind(proxy);
  expect(await send("key-2")).toEqual(["probe", header, 401]);
  expect(await send("key-1")).toEqual([header, 200]);
});

test.each([
  ["a proxy's error", () => respond(502)],
  ["a network error", () => Promise.reject(new TypeError())],
])("%s exposes no key, and the probe is repeated afterwards", async (_, fail) => {
  let proxy = fail;
  const send = behind((request) => proxy(request));
  expect((await send("key-1")).slice(0, -1)).toEqual(["probe", "authorization"]);
  proxy = login(401);
  expect(await send("key-1")).toEqual(["probe", keyHeader, 200]);
  proxy = fail;
  expect((await send("key-1")).slice(0, -1)).toEqual([keyHeader]);
});

test("behind a login that drops unknown headers, the key falls back to Authorization", async () => {
  const send = behind(login(403, without(keyHeader)));
  expect(await send("key-1")).toEqual(["probe", keyHeader, "authorization", 200]);
  expect(await send("key-1")).toEqual(["authorization", 200]);
});
