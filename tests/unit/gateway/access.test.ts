/**
 * Tests access control for the HTTP server: keys, cross-origin requests, and host names that
 * resolve to this machine.
 */
import { expect, test } from "bun:test";
import {
  includesRole,
  isClientOrigin,
  isEtcdRequestPermitted,
  isOwnHost,
  isOwnOrigin,
  readerTokenOf,
  roleOf,
} from "../../../src/gateway/access.ts";
import { createSecret, deriveSecret } from "../../../src/platform/secret-file.ts";
import { formatSecret } from "../../../src/platform/secret-text.ts";
import { keysOf } from "../../../src/protocol/encryption.ts";

const secret = createSecret();
const access = { keys: keysOf(secret), token: "t0ken" };
const bearer = (text: string) => roleOf(`Bearer ${text}`, access);

test("a request has the role of its key", () => {
  expect(bearer(formatSecret(secret))).toBe("operator");
  for (const role of ["operator", "client", "reader"] as const)
    expect(bearer(formatSecret(deriveSecret(secret.bytes, role)))).toBe(role);
  expect(bearer("t0ken")).toBe("operator");
  expect(bearer(readerTokenOf("t0ken"))).toBe("reader");
});

test("requests without a valid key have no role", () => {
  const other = createSecret();
  const own = formatSecret(deriveSecret(secret.bytes, "reader"));
  for (const text of ["", "t0ke", "t0ken2", formatSecret(other), own.replace("reader", "operator")])
    expect(bearer(text)).toBeNull();
  expect(roleOf(null, access)).toBeNull();
  expect(roleOf("Basic dDBrZW4=", access)).toBeNull();
  expect(roleOf("Bearer null", { ...access, token: null })).toBeNull();
});

test("the operator role includes the client role, but no role includes a higher one", () => {
  expect(includesRole("operator", "client")).toBe(true);
  expect(includesRole("client", "operator")).toBe(false);
  expect(includesRole("reader", "client")).toBe(false);
  expect(includesRole(null, "reader")).toBe(false);
});

test("on loopback, a request for a foreign host name is rejected, because another site's name could resolve to this machine", () => {
  for (const host of ["localhost:7100", "127.0.0.1:7100", "[::1]:7100", "localhost"])
    expect(isOwnHost(host, true)).toBe(true);
  for (const host of ["evil.example:7100", "127.0.0.1.evil.example", "", null])
    expect(isOwnHost(host, true)).toBe(false);
  expect(isOwnHost("boat.example", false)).toBe(true);
});

test("a listed host name is accepted with any port and in any letter case, but its subdomains and parent domain are not", () => {
  const isAccepted = (host: string) => isOwnHost(host, true, ["boat.example:8443", "[fd00::1]"]);
  for (const host of ["boat.example", "Boat.Example:443", "boat.example.", "[fd00::1]:80"])
    expect(isAccepted(host)).toBe(true);
  for (const host of ["example", "a.boat.example", "boat.example.evil.example"])
    expect(isAccepted(host)).toBe(false);
});

test.each([
  // Columns: on loopback, has a certificate, a non-browser client may use an unlisted host name, a
  // web page may use an unlisted host name.
  [true, false, false, false],
  [false, false, true, false],
  [false, true, true, true],
])(
  "etcd's JSON API checks the Host and Origin headers (on loopback: %p, has a certificate: %p)",
  (isLocal, hasCertificate, program, page) => {
    const isPermitted = (host: string, origin: string | null) =>
      isEtcdRequestPermitted({ host, origin }, { isLocal, hasCertificate, names: ["listed"] });
    expect([isPermitted("other", null), isPermitted("other", "http://other")]).toEqual([
      program,
      page,
    ]);
    expect([isPermitted("listed", null), isPermitted("listed", "http://listed")]).toEqual([
      true,
      true,
    ]);
    expect(isPermitted("listed", "http://other")).toBe(false);
  },
);

test("a cross-origin request is rejected", () => {
  const from = (origin: string) => isOwnOrigin(new Headers({ origin, host: "127.0.0.1:7100" }));
  expect(from("http://127.0.0.1:7100")).toBe(true);
  for (const origin of ["http://127.0.0.1:8080", "https://evil.example", "null"])
    expect(from(origin)).toBe(false);
  expect(isOwnOrigin(new Headers({ host: "127.0.0.1:7100" }))).toBe(true);
});

test("a web page may connect as a client only if its origin is listed or on loopback, and the cluster has a secret", () => {
  const server = { origins: ["https://app.example"], hasSecret: true, isLocal: true };
  for (const origin of ["https://app.example", "http://localhost:5173", "http://[::1]:5173"]) {
    expect(isClientOrigin(origin, server)).toBe(true);
    expect(isClientOrigin(origin, { ...server, hasSecret: false })).toBe(false);
  }
  for (const origin of ["http://app.example", "https://app.example.evil.example", "null"])
    expect(isClientOrigin(origin, server)).toBe(false);
  expect(isClientOrigin("http://localhost:5173", { ...server, isLocal: false })).toBe(false);
});
