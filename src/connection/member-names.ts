/**
 * Recognizes a member that does not respond. The caller may know the member by its host name while
 * the other members report its IP address, and it would then be counted twice.
 */
import { type Address, isNumericHost } from "../base/address.ts";
import type { NodeId } from "../base/ids.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { lookupHostWithin } from "../platform/resolve-host.ts";

/** The name has just been resolved for the request, so a second lookup is normally quick. */
const lookupMs = 200;

/** Returns the ID of the member whose IP address the host name stands for, or null. */
export async function findMemberByName(
  { host, port }: Address,
  members: readonly NodeAddress[],
): Promise<NodeId | null> {
  const candidates = members.filter(({ address }) => address.port === port);
  if (isNumericHost(host) || candidates.length === 0) return null;
  const hosts = await lookupHostWithin(host, lookupMs);
  return candidates.find(({ address }) => hosts.includes(address.host))?.id ?? null;
}
