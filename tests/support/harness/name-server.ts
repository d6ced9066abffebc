/**
 * A mock of the system's name lookups, in simulated time. Declare it with `await using`, because a
 * lookup that never ended would block the lookups of later tests.
 */
import * as dns from "node:dns/promises";
import { lookupHostWithin } from "../../../src/platform/resolve-host.ts";
import { settle, stub, stubTime } from "./stubs.ts";

/** How long the system waits for a silent name server. */
export const giveUpMs = 10_000;

/** `names` maps each host name to its addresses or to "silent". A test can change it at any time. */
export function mockNameServer(names: Record<string, readonly string[] | "silent">) {
  const time = stubTime();
  const ended = Promise.withResolvers();
  const seen = { lookups: [], running: 0, runningMax: 0 };
  stub(dns, "lookup", async (host) => {
    const answer = names[host];
    seen.lookups.push({ host, at: time.now() });
    seen.runningMax = Math.max(seen.runningMax, ++seen.running);
    await (answer === "silent" ? Promise.race([time.sleep(giveUpMs), ended.promise]) : null);
    seen.running -= 1;
    if (!Array.isArray(answer)) throw new Error(`cannot resolve ${host}`);
    return answer.map((address) => ({ address }));
  });
  return {
    names,
    time,
    seen,
    async [Symbol.asyncDispose]() {
      ended.resolve();
      // The queue also holds lookups that are no longer wanted. Requesting them again ends them.
      await Promise.all(Object.keys(names).map((host) => lookupHostWithin(host, Infinity)));
      await settle();
    },
  };
}
