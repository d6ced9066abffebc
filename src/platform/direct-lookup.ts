/**
 * Looks up a host name with the runtime's own DNS client (c-ares). Unlike the system's lookup, it
 * occupies none of the runtime's threads, on which a node also syncs its journal. It does not know
 * all of the system's sources of names, so its failure does not mean that a name is unknown.
 */
import { Resolver } from "node:dns/promises";
import type { Lookup } from "./lookup-queue.ts";

const queryTimeoutMs = 1000;

export const lookupDirectly: Lookup = (host) =>
  (process.versions.bun === undefined ? queryOnNode(host) : queryOnBun(host)).catch(() => []);

/** Bun also uses the hosts file and the search domains. */
async function queryOnBun(host: string): Promise<readonly string[]> {
  const found = await Bun.dns.lookup(host, { backend: "c-ares" });
  return [...new Set(found.map(({ address }) => address))];
}

/** Node.js only asks the name server, for exactly this name. */
async function queryOnNode(host: string): Promise<readonly string[]> {
  const resolver = new Resolver({ timeout: queryTimeoutMs, tries: 1 });
  const answers = await Promise.allSettled([resolver.resolve4(host), resolver.resolve6(host)]);
  return answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
}
