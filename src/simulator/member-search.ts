/** Runs a node's search for members (client/stores/member-search.ts) on the simulated network. */
import type { Address } from "../base/address.ts";
import type { NodeId } from "../base/ids.ts";
import { seededRandom } from "../base/random.ts";
import { parseNodeStatus } from "../client/status/node-status.ts";
import { MemberSearch, searchTiming } from "../client/stores/member-search.ts";
import type { StoreReport } from "../client/stores/store-facts.ts";
import type { Replica } from "../replica/replica.ts";
import { SimClient, type SimClientOptions } from "./client.ts";

type SimSearchOptions = Pick<
  SimClientOptions,
  "clock" | "network" | "keys" | "datagramBytesMax" | "storeLimits" | "isOld"
> & {
  readonly replica: Replica;
  /** Returns an unused address on the server's machine. */
  readonly nextAddress: () => Address;
  readonly onRejected: (by: NodeId) => void;
};

export function createSimSearch(options: SimSearchOptions): MemberSearch {
  const { replica, nextAddress, onRejected } = options;
  const ask = (target: Address, onReport: (report: StoreReport | null) => void): void => {
    const address = nextAddress();
    const nodes = [{ id: null, address: target }];
    const random = seededRandom(address.port);
    const client = new SimClient({ ...options, address, nodes, random, cluster: 0 });
    client.requestStatus(target, searchTiming.responseMs, (response) => {
      options.clock.defer(() => client.close());
      const status = response && parseNodeStatus(response.text);
      onReport(status && { status, cluster: response?.cluster });
    });
  };
  return new MemberSearch({
    // An alarm that is set on the server's own clock during a freeze would never be brought forward.
    clock: options.clock,
    self() {
      const text = replica.describeIfAlone();
      const status = text === null ? null : parseNodeStatus(text);
      return status && { status };
    },
    ask,
    mayBeMemberOf: () => true,
    onResult({ leader }) {
      if (leader !== null) onRejected(leader);
    },
  });
}
