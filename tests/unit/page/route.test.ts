/** Tests links to the web UI's views. */
import { expect, test } from "bun:test";
import { formatRoute, parseRoute, routeToKey } from "../../../src/page/console/route.ts";

test("a link to a key opens that key, whatever bytes its name contains", () => {
  const name = Array.from({ length: 256 }, (_, byte) => `${String.fromCharCode(byte)}a`).join("");
  expect(parseRoute(formatRoute(routeToKey(name)))).toEqual(routeToKey(name));
});
