/**
 * A cluster of Raft states for scripted scenarios. The script decides which timeouts expire and
 * which packets are delivered, lost or delayed. The safety checker runs after every step. `end`
 * clears all faults and checks that the cluster converges.
 */
import { assert } from "../../src/base/assert.ts";
import { logIndex } from "../../src/base/ids.ts";
import { nextDeadline } from "../../src/raft/raft.ts";
import { defaultRaftTiming, type RaftState } from "../../src/raft/state.ts";
import { type ClusterOptions, type Packet, RaftCluster } from "../support/harness/cluster.ts";
import { converge } from "../support/harness/converge.ts";
import { shortKind } from "../support/harness/notation.ts";

/**
 * A packet filter in which every field is optional. `name` uses the same short names as the text
 * scenarios, such as "vote?", "vote!" and "append?".
 */
export type Which = { readonly from?: number; readonly to?: number; readonly name?: string };

const exchangeMax = 10_000;

export class Stage {
  readonly cluster: RaftCluster;

  constructor(options: ClusterOptions) {
    this.cluster = new RaftCluster({ preVote: false, ...options });
  }

  state(id: number): RaftState {
    return this.cluster.server(id).live;
  }

  role(id: number): RaftState["role"]["kind"] {
    return this.state(id).role.kind;
  }

  /** Returns the term of each entry in a server's log. */
  terms(id: number): readonly number[] {
    const { log } = this.state(id);
    return Array.from({ length: log.lastIndex }, (_, at) => log.entryAt(logIndex(at + 1)).term);
  }

  /** Advances time until a server's election timeout expires. */
  timeout(id: number): void {
    const { cluster } = this;
    cluster.wait(Math.max(0, nextDeadline(this.state(id)) - cluster.now));
    cluster.tick(id);
  }

  /**
   * Advances time until no server remembers a recent leader, so that no server ignores vote
   * requests.
   */
  forgetLeader(): void {
    this.cluster.wait(defaultRaftTiming.electionMsMax);
  }

  beat(id: number): void {
    this.cluster.wait(defaultRaftTiming.heartbeatMs);
    this.cluster.tick(id);
  }

  propose(id: number, count = 1): void {
    for (let at = 0; at < count; at++) this.cluster.propose(id);
  }

  crashAndRestart(id: number): void {
    this.cluster.crash(id);
    this.cluster.restart(id);
  }

  /**
   * Makes a server time out and exchange votes with only the given voters, and asserts that it
   * becomes leader.
   */
  elect(id: number, voters: readonly number[]): void {
    this.timeout(id);
    this.exchange([id, ...voters], ["prevote?", "prevote!", "vote?", "vote!"]);
    assert(this.role(id) === "leader", `n${id} wins with ${voters.join(", ")}`);
  }

  packets({ from, to, name }: Which): readonly Packet[] {
    return this.cluster.inFlight.filter(
      ({ message }) =>
        (from === undefined || message.from === from) &&
        (to === undefined || message.to === to) &&
        (name === undefined || shortKind(message) === name),
    );
  }

  deliver(which: Which, copy: "only" | "another-follows" = "only"): void {
    const packets = this.packets(which);
    assert(packets.length > 0, `such a packet is in flight: ${JSON.stringify(which)}`);
    for (const packet of packets) this.cluster.deliver(packet, copy);
  }

  lose(which: Which = {}): void {
    for (const packet of this.packets(which)) this.cluster.drop(packet);
  }

  /** Removes packets from the network and returns them. `release` puts them back. */
  keep(which: Which): readonly Packet[] {
    const packets = this.packets(which);
    assert(packets.length > 0, `such a packet is in flight: ${JSON.stringify(which)}`);
    this.lose(which);
    return packets;
  }

  release(packets: readonly Packet[]): void {
    this.cluster.inFlight.push(...packets);
  }

  /**
   * Delivers all packets between the given servers (by default, all servers), including the
   * responses, until no packets remain.
   */
  exchange(
    among: readonly number[] = [...this.cluster.servers.keys()],
    names?: readonly string[],
  ): void {
    for (let count = 0; count < exchangeMax; count++) {
      const packet = this.cluster.inFlight.find((next) => {
        const { from, to } = next.message;
        if (!among.includes(from) || !among.includes(to)) return false;
        const isNamed = names === undefined || names.includes(shortKind(next.message));
        return isNamed && this.cluster.canDeliver(next);
      });
      if (packet === undefined) return;
      this.cluster.deliver(packet);
    }
    throw new Error("the servers never stop sending messages");
  }

  end(): void {
    converge(this.cluster);
  }
}
