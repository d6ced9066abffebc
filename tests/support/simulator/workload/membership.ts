/**
 * Requests random membership changes over the faulty network. It adds, promotes and removes servers
 * (including leaders), sometimes several in one change, and replaces lost servers.
 *
 * The changes are generated from the leader's configuration. The checkers verify them by inspecting
 * the logs rather than trusting the responses.
 */
import type { Address } from "../../../../src/base/address.ts";
import { must } from "../../../../src/base/assert.ts";
import type { LogIndex, NodeId } from "../../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../../src/base/random.ts";
import {
  adminRequestSchema,
  adminResponseSchema,
} from "../../../../src/protocol/admin-messages.ts";
import type { ReceivedDatagram } from "../../../../src/protocol/datagram.ts";
import type { ConfigurationChange } from "../../../../src/raft/configuration-change.ts";
import { memberIds } from "../../../../src/raft/membership.ts";
import { majority } from "../../../../src/raft/quorum.ts";
import type { RaftState } from "../../../../src/raft/state.ts";
import { openSocket } from "../../../../src/simulator/client.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { DiskFaultInjector } from "../faults/disk-faults.ts";
import type { World } from "../world.ts";

const address: Address = { host: "10.0.0.1", port: 19_000 };

const votersMax = 7;

type MembershipChange = {
  readonly changes: readonly ConfigurationChange[];
  readonly random: Random;
  expectedVersion: LogIndex | null;
  elapsedMs: number;
};

export class MembershipChanger {
  readonly #world: World;
  readonly #socket: ReturnType<typeof openSocket>;
  readonly #disks: DiskFaultInjector;
  /** The change that is currently being requested, or null. */
  #change: MembershipChange | null = null;
  #requestCount = 0;
  /**
   * The log indexes of the configurations from which a delayed duplicate request could still start
   * a change.
   */
  readonly #changeableConfigurations = new Set<number>();
  #targetVoters: number;
  /** The size that a cluster that started with one server has reached. */
  #growth: "alone" | "grown" | "shrunk" = "alone";

  constructor(world: World, disks: DiskFaultInjector) {
    this.#world = world;
    this.#disks = disks;
    const { growsFromOne } = world.plan;
    this.#targetVoters = growsFromOne ? 3 : 1 + world.randomStream("goal").below(votersMax);
    const { clock, network } = world.cluster;
    this.#socket = openSocket({ clock, network, keys: world.keys }, address, (datagram) =>
      this.#onDatagram(datagram),
    );
  }

  stop(): void {
    this.#change = null;
    // A paused leader would otherwise change the voters after the healed majority has been chosen.
    for (const server of this.#world.servers) server.dropUnread(address);
  }

  inject(random: Random): void {
    const leader = this.#world.newestLeader();
    if (leader === null || this.#change !== null) return;
    const { growsFromOne } = this.#world.plan;
    if (growsFromOne) this.#followGrowth(leader, random);
    if (random.below(growsFromOne ? 2 : 6) === 0) return this.#loseServer(leader, random);
    this.#request(this.#drawChange(leader, random), random);
  }

  /** Requests the removal of a random voter. */
  requestRemoval(leader: RaftState, random: Random): void {
    const id = pick(random, leader.membership.current.voters);
    this.#request([{ kind: "remove", id }], random);
  }

  /** Stops repeating the current request. */
  giveUp(): void {
    this.#change = null;
  }

  /** Requests the next step toward three voters. Returns true once the cluster has them. */
  grow(random: Random): boolean {
    const leader = this.#world.newestLeader();
    if (leader === null || this.#change !== null) return false;
    const { voters, learners } = leader.membership.current;
    if (voters.length >= 3) return true;
    const [learner] = learners;
    const change: ConfigurationChange =
      learner === undefined
        ? this.#add(this.#world.cluster.server(voters.length + 1))
        : { kind: "promote", id: learner };
    this.#request([change], random);
    return false;
  }

  #request(changes: readonly ConfigurationChange[], random: Random): void {
    if (changes.length === 0) return;
    this.#change = {
      changes,
      random: seededRandom(random.below(2 ** 45)),
      // As with a real client, the first attempt has no version, and makes the leader probe the voters.
      expectedVersion: null,
      elapsedMs: 0,
    };
    this.#world.recordEvent("requests-membership-change", ...changes.map(formatChange));
    this.#sendRepeatedly(this.#change);
  }

  /** Counts the growth of a cluster that started with one server, and sometimes shrinks it again. */
  #followGrowth({ membership }: RaftState, random: Random): void {
    const { voters } = membership.current;
    if (this.#growth === "alone" && voters.length > 1) {
      this.#growth = "grown";
      this.#world.coverage.add("grown-from-one");
    } else if (this.#growth === "grown" && voters.length === 1) {
      this.#growth = "shrunk";
      this.#world.coverage.add("shrunk-to-one");
    }
    if (voters.length === this.#targetVoters && random.below(12) === 0)
      this.#targetVoters = voters.length === 1 ? 3 : 1;
  }

  #drawChange(leader: RaftState, random: Random): readonly ConfigurationChange[] {
    const world = this.#world;
    const { voters, learners } = leader.membership.current;
    const all = memberIds(leader.membership.current);
    const nonMembers = world.servers.filter(
      ({ id, replica }) => replica !== null && !all.includes(id) && !world.isLostPermanently(id),
    );
    // The operator does not notice that the first node was wiped as long as that node is running.
    const seemsHealthy = (server: SimServer): boolean =>
      server.isRunning && world.wiped.isWipedFounder(server);
    const lostMembers = all.filter(
      (id) => world.isLostPermanently(id) && !seemsHealthy(world.cluster.server(id)),
    );
    const liveLearners = learners.filter((id) => !world.isLostPermanently(id));
    const votersToAdd = votersMax - voters.length;
    const promote = (): ConfigurationChange[] =>
      liveLearners.length === 0 ? [] : [{ kind: "promote", id: pick(random, liveLearners) }];
    const remove = (ids: readonly NodeId[]): ConfigurationChange[] =>
      ids.length === 0 ? [] : [{ kind: "remove", id: pick(random, ids) }];
    const add = (): ConfigurationChange[] =>
      nonMembers.length === 0 ? [] : [this.#add(pick(random, nonMembers))];
    if (lostMembers.length > 0 && random.below(4) > 0) {
      return liveLearners.length > 0 || nonMembers.length === 0
        ? [...promote(), ...remove(lostMembers)]
        : add();
    }
    if (world.plan.growsFromOne ? random.below(8) > 0 : random.below(2) === 0) {
      if (random.below(8) === 0 && !world.plan.growsFromOne)
        this.#targetVoters = 1 + random.below(votersMax);
      if (voters.length > this.#targetVoters) return remove(voters);
      if (voters.length < this.#targetVoters) return liveLearners.length > 0 ? promote() : add();
    }
    switch (random.below(7)) {
      case 0:
      case 1:
        return add();
      case 2:
        return votersToAdd > 0 ? promote() : remove(voters);
      case 3:
        return [...promote(), ...remove(voters)];
      case 4:
        return remove(random.below(3) === 0 ? [leader.settings.me] : voters);
      case 5:
        return [...add(), ...(votersToAdd > 0 ? promote() : []), ...remove(voters)];
      default:
        return [...remove(learners), ...add()];
    }
  }

  #add({ id }: SimServer): ConfigurationChange {
    const incarnation = must(
      this.#world.durableStates.get(id),
      "a running server has a durable state",
    ).incarnation;
    return { kind: "add", member: { id, incarnation, address: this.#world.cluster.addressOf(id) } };
  }

  #sendRepeatedly(change: MembershipChange): void {
    if (change !== this.#change) return;
    const { timing } = this.#world.plan;
    change.elapsedMs += 2 * timing.heartbeatMs;
    if (change.elapsedMs > 8 * timing.electionMsMax) {
      this.#change = null;
      return;
    }
    const leading = this.#world.newestLeader()?.settings.me;
    const isToLeader = leading !== undefined && change.random.below(4) > 0;
    this.#send(change, isToLeader ? leading : pick(change.random, this.#world.servers).id);
    this.#world.after(2 * timing.heartbeatMs, () => this.#sendRepeatedly(change));
  }

  #send(change: MembershipChange, to: NodeId): void {
    if (change.expectedVersion !== null) this.#changeableConfigurations.add(change.expectedVersion);
    this.#requestCount += 1;
    const request = { id: this.#requestCount, command: { kind: "change", ...change } as const };
    this.#socket.send([
      {
        to: this.#world.cluster.addressOf(to),
        receiver: 0,
        kind: "admin-request",
        body: adminRequestSchema.encode(request),
      },
    ]);
  }

  #onDatagram({ kind, body }: ReceivedDatagram): void {
    const change = this.#change;
    const outcome =
      kind === "admin-response" ? adminResponseSchema.decode(body)?.outcome : undefined;
    if (change === null || outcome === undefined) return;
    const { coverage } = this.#world;
    if (outcome.kind === "version-conflict") change.expectedVersion = outcome.configurationIndex;
    if (outcome.kind === "pending" && outcome.reason === "not-caught-up")
      coverage.add("not-caught-up");
    if (outcome.kind === "pending" && outcome.reason === "would-lose-quorum") {
      coverage.add("would-lose-quorum");
      this.#change = null;
    }
    if (outcome.kind === "done" || outcome.kind === "refused") this.#change = null;
    if (outcome.kind === "done") coverage.add("membership-changes-done");
  }

  /**
   * Makes a random server fail permanently, either by wiping its directory or by never restarting
   * it. Does nothing unless all incarnations are confirmed, the remaining voters form a majority,
   * and no pending change could depend on the server.
   */
  #loseServer(leader: RaftState, random: Random): void {
    const world = this.#world;
    const { current, configurationIndex } = leader.membership;
    const isChanging = configurationIndex > leader.commitIndex || current.outgoing.length > 0;
    if (isChanging || this.#changeableConfigurations.has(configurationIndex)) return;
    const hasNewer = ({ id }: SimServer): boolean =>
      (world.safety.stateOf(id)?.membership.configurationIndex ?? 0) > configurationIndex;
    if (!world.haveAllPeersConfirmed() || world.servers.some(hasNewer)) return;
    const prefersFirst = world.plan.growsFromOne && random.below(4) > 0;
    const server = prefersFirst ? world.cluster.server(1) : pick(random, world.servers);
    if (!memberIds(current).includes(server.id) || world.downReasons.has(server.id)) return;
    const left = current.voters.filter((id) => id !== server.id && !world.isLostPermanently(id));
    if (server.replica === null || left.length < majority(current.voters.length)) return;
    world.coverage.add("members-lost");
    const isWiped = (random.below(2) === 0 || prefersFirst) && !this.#couldFoundNewCluster(server);
    const how = isWiped ? "wiped" : "refused";
    world.crash(server, "lose-all");
    world.recordEvent("is-lost", `n${server.id}`, how);
    if (how === "wiped") this.#disks.startWiped(server);
    else world.downReasons.set(server.id, how);
    if (world.wiped.isWipedFounder(server)) world.coverage.add("founders-wiped");
  }

  /**
   * Returns true if wiping this server would leave all of several initial members wiped. They would
   * confirm each other, and form a new cluster (docs/internals/verification.md, "Not covered").
   */
  #couldFoundNewCluster({ id }: SimServer): boolean {
    const { initialMembers, downReasons } = this.#world;
    if (initialMembers.length === 1) return false;
    return initialMembers.every((one) => one === id || downReasons.get(one) === "wiped");
  }
}

const formatChange = (change: ConfigurationChange): string =>
  `${change.kind} n${"member" in change ? change.member.id : change.id}`;
