/** Tests election observers against scripted watch streams. */

import { expect, test } from "bun:test";
import { leader, observe } from "../../../../src/library/election.ts";
import { errorOf } from "../recipe-support.ts";
import { led, scripted, silence } from "./scripted-watches.ts";
import { failure } from "./support.ts";

test("an observer re-reads the leader after a gap in its watch, and reports it only if it changed", async () => {
  const replaced = (kind: string) => ({ kind: "replaced", next: 10, by: { kind } });
  const compacted = { kind: "compacted", next: 10 };
  const { calls, seen } = scripted(
    [silence(), compacted, replaced("other-store"), compacted, replaced("older-store")],
    [
      led("a", 1),
      failure("revision-unavailable"),
      failure("replaced"),
      led("a", 1),
      led("b", 1),
      led("b", 2),
    ],
  );
  const leaders = [];
  const error = await errorOf(async () => {
    for await (const one of observe(calls, "e", {})) leaders.push(one);
  });
  expect([leaders, error.code, seen.closes]).toEqual([["a", "b", "b"], "replaced", 4]);
  expect(seen.watches.map(({ from }) => from)).toEqual([10, 10, 10, 10]);
  expect(seen.reads.slice(0, 2).map(({ timeoutMs }) => timeoutMs)).toEqual([
    undefined,
    Number.POSITIVE_INFINITY,
  ]);
});

test("any other read error ends an observer, and an abort discards a pending read's result", async () => {
  const denied = failure("denied");
  const { calls } = scripted([], [led("a", 1), denied, led("a", 1)]);
  expect(await errorOf(Array.fromAsync(observe(calls, "e", {})))).toBe(denied);
  const abort = new AbortController();
  const first = observe(calls, "e", { signal: abort.signal }).next();
  abort.abort();
  expect(await first).toEqual({ done: true, value: undefined });
  const refused = scripted([], [{ kind: "revision-unavailable", revision: 4 }]);
  expect((await errorOf(leader(refused.calls, "e", {}))).code).toBe("revision-unavailable");
});
