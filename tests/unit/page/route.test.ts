/** Links to the views of the web UI. */
import { expect, test } from "bun:test";
import { formatRoute, parseRoute, routeToKey } from "../../../src/page/console/route.ts";

test("the link to a key opens that key, whatever bytes its name has", () => {
  const name = Array.from({ length: 256 }, (_, byte) => `${String.fromCharCode(byte)}a`).join("");
  expect(parseRoute(formatRoute(routeToKey(name)))).toEqual(routeToKey(name));
});

test("a link to a queue among the locks opens its failed jobs", () => {
  expect(parseRoute("#view=locks&queue=mail")).toMatchObject({
    view: "queues",
    queue: "mail",
    state: "failed",
  });
});
