/**
 * Rejects the first start of a node whose `--id` does not match its address in `--peers`. If such a
 * node were allowed to start, the other members would permanently associate the ID with the wrong
 * data folder. They would later reject the node that the ID really belongs to
 * (replica/identity-handshake.ts).
 */
import { type Address, addressesEqual, formatAddress } from "../base/address.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { listFolder } from "../platform/disk.ts";
import { nodesInFolder } from "../upgrade/detect-format.ts";
import type { NodeConfig } from "./config.ts";
import {
  explainUnknownAddresses,
  isOwnAddress,
  type Lookup,
  lookupBriefly,
} from "./own-address.ts";

type Settings = Pick<NodeConfig, "id" | "listen" | "advertise" | "peers" | "dataFolder">;

/**
 * Throws if a new node would run at another member's address. A node that already has a journal is
 * not checked, because it may have moved to a peer's former address. Returns the reason if the
 * check could not be made, or else null.
 */
export async function checkFirstStart(
  settings: Settings,
  lookup: Lookup = lookupBriefly,
): Promise<string | null> {
  const { id, listen, advertise, peers, dataFolder } = settings;
  if (peers.size < 2 || nodesInFolder(listFolder(dataFolder)).includes(id)) return null;
  const unresolved = new Set<string>();
  const resolve: Lookup = async (host) => {
    const found = await lookup(host);
    if (found.length === 0) unresolved.add(host);
    return found;
  };
  const isOwn = (address: Address): Promise<boolean> => isOwnAddress(listen, address, resolve);
  const entries = await Promise.all(
    [...peers].map(async ([peer, address]) => ({ peer, address, isOwn: await isOwn(address) })),
  );
  const others = entries.filter(({ peer }) => peer !== id);
  // Several members' addresses can appear to belong to this machine, for example with Kubernetes
  // service IPs. This is fine as long as the address listed for this node is one of them.
  const hasOwnAddress = entries.some(({ peer, isOwn }) => peer === id && isOwn);
  const taken = others.find(
    ({ address, isOwn }) => addressesEqual(address, advertise) || (isOwn && !hasOwnAddress),
  );
  if (taken !== undefined) throw wrongIdError(settings, taken);
  if (hasOwnAddress) return null;
  const names = [...unresolved].join(", ");
  return (
    explainUnknownAddresses(listen) ?? (names === "" ? null : `${names} cannot be resolved yet`)
  );
}

const wrongIdError = (
  { id, peers }: Settings,
  { peer, address }: { readonly peer: NodeId; readonly address: Address },
): OperatorError =>
  new OperatorError({
    code: "wrong-id",
    message: `node ${id} would run at the address of node ${peer}`,
    reason: `--peers gives ${formatAddress(address)} to node ${peer}, and ${formatAddress(peers.get(id)!)} to node ${id}`,
    suggestions: [
      `if this is node ${peer}: --id ${peer}`,
      `if this is node ${id}: correct --listen, --advertise or --peers`,
    ],
    exitCode: exitCodes.usage,
    effect: "nothing was changed",
  });
