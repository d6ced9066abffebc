/**
 * Runs text scenarios. It executes the commands in each block and reports what they changed, for
 * comparison with the block's expected output.
 *
 *     cluster 3             Creates three servers. Alternatively, follow a bare `cluster` with
 *                           one row per server that describes its disk: n1 T2 voted=n3 [1 1 2]
 *     timeout n1            Fires n1's election timeout, advancing the clock if necessary.
 *     wait 600              Advances the clock. Servers see the new time on their next input.
 *     clock n1              Sends n1 a tick.
 *     beats n1 1000         Advances the clock in 60 ms steps. Each step sends n1 a tick and
 *                           delivers all messages.
 *     propose n1 3          Proposes three client commands.
 *     read n1               Starts a linearizable read. The output shows when it is confirmed
 *                           or fails.
 *     transfer n1 n2        Transfers leadership from n1 to n2.
 *     compact n1 3          Takes a snapshot on n1 and compacts its log up to entry 3.
 *     change n1 +n4 -n3     Requests a membership change. +n4 adds a learner, ^n4 promotes it,
 *                           and -n3 removes a member.
 *     exchange n1 n2        Delivers messages between these servers (by default, all servers)
 *                           until none are left. `only vote` delivers only that type.
 *                           `show append beat` prints those types, and `show` prints all.
 *     deliver n1 n2 vote?   Delivers and prints the messages in flight from n1 to n2,
 *                           optionally only those of one kind.
 *     lose ...              Like `deliver`, but drops the messages.
 *     twice ...             Like `deliver`, but leaves a duplicate of each message in flight.
 *     late ...              Like `deliver`, but in reverse order.
 *     hold ...              Like `deliver`, but sets the messages aside.
 *     release               Puts the held messages back in flight, behind all other messages.
 *     partition n1 n2 | n3  Splits the network into groups. `heal` reconnects them.
 *     crash n1              Crashes n1. `restart n1` starts it again.
 *     stall n1              Tells n1 that its disk has stopped responding.
 *     disk n1 by-hand       Leaves n1's writes pending. `disk n1 at-once` undoes this.
 *     sync n1               Completes n1's oldest pending write.
 *
 * A command that is impossible in the current state is an error. The safety checker runs after
 * every input, and the cluster must converge at the end.
 */
import { must } from "../../../src/base/assert.ts";
import { nodeId } from "../../../src/base/ids.ts";
import type { RaftInput } from "../../../src/raft/raft.ts";
import { proposalRefusal } from "../../../src/raft/raft.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import type { Packet } from "./cluster.ts";
import { RaftCluster } from "./cluster.ts";
import { converge } from "./converge.ts";
import { formatMessage, formatServer, shortKind } from "./notation.ts";
import type { Block } from "./scenario-text.ts";
import { clusterOptions, parseEdit, serverNumber, wholeNumber } from "./scenario-text.ts";

/** Runs a scenario, and returns its blocks with `expected` replaced by the actual output. */
export function runScenario(blocks: readonly Block[]): Block[] {
  const first = must(blocks[0], "a scenario has a first block");
  const scenario = new Scenario(first.commands);
  const played = [{ ...first, expected: "ok" }];
  for (const block of blocks.slice(1)) played.push({ ...block, expected: scenario.run(block) });
  converge(scenario.cluster);
  return played;
}

class Scenario {
  readonly cluster: RaftCluster;
  readonly #shown = new Map<number, string>();
  #held: Packet[] = [];
  #readsPrinted = 0;
  #readIds = 0;
  #out: string[] = [];

  constructor(beginning: readonly string[]) {
    this.cluster = new RaftCluster(clusterOptions(beginning));
    for (const server of this.cluster.servers.values())
      this.#shown.set(server.id, formatServer(server));
  }

  run(block: Block): string {
    this.#out = [];
    for (const command of block.commands) {
      try {
        this.#execute(command.split(" "));
      } catch (error) {
        throw new Error(`"${command}": ${(error as Error).message}`, { cause: error });
      }
    }
    this.#printReads();
    for (const server of this.cluster.servers.values()) {
      const text = formatServer(server);
      if (this.#shown.get(server.id) !== text) this.#out.push(text);
      this.#shown.set(server.id, text);
    }
    return this.#out.length === 0 ? "nothing changes" : this.#out.join("\n");
  }

  #printReads(): void {
    const { reads } = this.cluster;
    for (const { readId, kind } of reads.slice(this.#readsPrinted)) {
      this.#out.push(`read ${readId} ${kind}`);
    }
    this.#readsPrinted = reads.length;
  }

  #execute(words: readonly string[]): void {
    const [verb = "", ...rest] = words;
    if (this.#runPacketCommand(verb, rest)) return;
    if (this.#runServerCommand(verb, rest)) return;
    const { cluster } = this;
    if (verb === "exchange") this.#exchange(rest);
    else if (verb === "wait") cluster.wait(wholeNumber(rest[0]));
    else if (verb === "heal") cluster.cut.clear();
    else if (verb === "partition") {
      const groups = rest.join(" ").split(" | ");
      const numbers = groups.map((group) => group.split(" ").map(serverNumber));
      const named = numbers.flat().length === cluster.servers.size;
      if (!named) throw new Error("a partition names every server once");
      cluster.partition(numbers);
    } else if (verb === "release") {
      if (this.#held.length === 0) throw new Error("no message was set aside");
      cluster.inFlight.push(...this.#held.splice(0));
    } else throw new Error("unknown command");
  }

  /** Runs a command that acts on one server. Returns false if `verb` is not such a command. */
  #runServerCommand(verb: string, rest: readonly string[]): boolean {
    const { cluster } = this;
    const id = /^n\d+$/.test(rest[0] ?? "") ? serverNumber(rest[0]) : 0;
    const requireThat = (fact: boolean, why: string): void => {
      if (!fact) throw new Error(why);
    };
    const requireLeader = (): void => {
      requireThat(cluster.server(id).live.role.kind === "leader", `n${id} is not the leader`);
    };
    switch (id === 0 ? "" : verb) {
      case "timeout": {
        const { live } = cluster.server(id);
        requireThat(live.role.kind !== "leader", "a leader has no election timeout");
        cluster.wait(Math.max(0, live.electionDeadline - cluster.now));
        cluster.tick(id);
        return true;
      }
      case "clock":
        cluster.tick(id);
        return true;
      case "beats":
        requireLeader();
        for (
          let passed = 0;
          passed < wholeNumber(rest[1]);
          passed += defaultRaftTiming.heartbeatMs
        ) {
          cluster.wait(defaultRaftTiming.heartbeatMs);
          cluster.tick(id);
          this.#exchange([]);
        }
        return true;
      case "propose":
        for (let count = wholeNumber(rest[1] ?? "1"); count > 0; count--) {
          requireThat(proposalRefusal(cluster.server(id).live) === null, "it accepts no commands");
          cluster.propose(id);
        }
        return true;
      case "read":
        this.#readIds += 1;
        return this.#input(id, { kind: "read", readId: this.#readIds });
      case "transfer":
        requireLeader();
        return this.#input(id, {
          kind: "transfer-leadership",
          target: nodeId(serverNumber(rest[1])),
        });
      case "compact":
        cluster.compact(id, wholeNumber(rest[1]));
        return true;
      case "change":
        this.#out.push(`change ${cluster.change(id, rest.slice(1).map(parseEdit))}`);
        return true;
      case "stall":
        requireLeader();
        return this.#input(id, { kind: "disk-stalled" });
      case "crash":
        cluster.crash(id);
        return true;
      case "restart":
        cluster.restart(id);
        return true;
      case "disk":
        requireThat(
          rest[1] === "by-hand" || rest[1] === "at-once",
          "a disk works by-hand or at-once",
        );
        cluster.diskModes.set(nodeId(id), rest[1] === "by-hand" ? "by-hand" : "at-once");
        return true;
      case "sync":
        cluster.sync(id);
        return true;
      default:
        return false;
    }
  }

  #input(id: number, input: RaftInput): true {
    this.cluster.input(id, input);
    return true;
  }

  /**
   * Runs a command that acts on in-flight messages. Returns false if `verb` is not such a command.
   */
  #runPacketCommand(verb: string, rest: readonly string[]): boolean {
    const { cluster } = this;
    if (!["deliver", "lose", "twice", "late", "hold"].includes(verb)) return false;
    const chosen = this.#select(rest);
    if (chosen.length === 0) throw new Error("no such message is in flight");
    for (const packet of verb === "late" ? chosen.reverse() : chosen) {
      if (verb === "lose") cluster.drop(packet);
      else if (verb === "hold") {
        cluster.drop(packet);
        this.#held.push(packet);
      } else {
        this.#out.push(formatMessage(packet.message));
        cluster.deliver(packet, verb === "twice" ? "another-follows" : "only");
      }
    }
    return true;
  }

  /**
   * Returns the in-flight packets that match a sender, receiver and kind, such as `n1 n2 vote?`.
   * Any part can be `*`.
   */
  #select([from = "*", to = "*", kind = "*"]: readonly string[]): Packet[] {
    return this.cluster.inFlight.filter(
      ({ message }) =>
        (from === "*" || message.from === serverNumber(from)) &&
        (to === "*" || message.to === serverNumber(to)) &&
        (kind === "*" || shortKind(message) === kind),
    );
  }

  #exchange(words: readonly string[]): void {
    const at = (word: string): number =>
      words.includes(word) ? words.indexOf(word) : words.length;
    const only = words.slice(at("only") + 1, at("show"));
    const shown = words.slice(at("show") + 1);
    const names = words.slice(0, Math.min(at("only"), at("show")));
    const among = names.length === 0 ? [...this.cluster.servers.keys()] : names.map(serverNumber);
    const matters = (packet: Packet): boolean => {
      const { from, to } = packet.message;
      if (!among.includes(from) || !among.includes(to)) return false;
      if (only.length > 0 && !only.includes(messageType(packet))) return false;
      return this.cluster.canDeliver(packet);
    };
    for (let count = 0; count < exchangedMessagesMax; count++) {
      const packet = this.cluster.inFlight.find(matters);
      if (packet === undefined) return;
      const isShown =
        words.includes("show") && (shown.length === 0 || shown.includes(messageType(packet)));
      if (isShown) this.#out.push(formatMessage(packet.message));
      this.cluster.deliver(packet);
    }
    throw new Error("the servers never stop sending messages");
  }
}

const exchangedMessagesMax = 10_000;

/**
 * Returns a message's short name without the `?` or `!`, so that `vote` covers both the request and
 * the response.
 */
const messageType = ({ message }: Packet): string => shortKind(message).slice(0, -1);
