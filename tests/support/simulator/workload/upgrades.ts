/**
 * Simulates the operator of a cluster that began with an earlier release. It upgrades servers one at
 * a time or all at once, directly or through the previous release. It also rolls them back, and
 * requests a higher feature level, even before all servers support it. If a server stops because its
 * release is too old, it is upgraded.
 */
import type { Address } from "../../../../src/base/address.ts";
import type { FeatureLevel } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import {
  floorLevel,
  latestLevel,
  previousReleaseLevel,
} from "../../../../src/machine/feature-level.ts";
import { adminRequestSchema } from "../../../../src/protocol/admin-messages.ts";
import { openSocket } from "../../../../src/simulator/client.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { World } from "../world.ts";

const address: Address = { host: "10.0.0.1", port: 19_001 };

/** The number of times that an upgrade request is sent, one heartbeat interval apart. */
const attempts = 8;

export class Upgrader {
  readonly #world: World;
  readonly #socket: ReturnType<typeof openSocket>;
  readonly #restartLater: (server: SimServer) => void;

  constructor(world: World, restartLater: (server: SimServer) => void) {
    this.#world = world;
    this.#restartLater = restartLater;
    const { clock, network } = world.cluster;
    this.#socket = openSocket({ clock, network, keys: world.keys }, address, () => undefined);
    for (const server of world.servers) {
      server.hooks.push({
        onStop: ({ details }) => {
          if (details.code === "release-too-old") server.changeRelease(latestLevel);
        },
      });
    }
  }

  inject(random: Random): void {
    const { servers, plan } = this.#world;
    const old = servers.filter(({ supportedLevel }) => supportedLevel < latestLevel);
    const drawn = random.below(20);
    if (drawn === 0) this.#replaceRelease(pick(random, servers), plan.oldLevel);
    else if (drawn < 4) this.#replaceRelease(pick(random, servers), previousReleaseLevel);
    else if (drawn < 6) for (const server of old) this.#replaceRelease(server, latestLevel);
    else if (drawn < 15 && old.length > 0) this.#replaceRelease(pick(random, old), latestLevel);
    else this.#requestUpgrade(attempts);
  }

  /**
   * Completes an upgrade that has begun below the floor, because a leader of a recent release serves
   * no client until a quorum supports the floor. The upgraded servers are left stopped.
   */
  finish(): void {
    const world = this.#world;
    const hasBegun = world.servers.some((one) => one.supportedLevel >= previousReleaseLevel);
    if (!hasBegun || world.safety.levels.level >= floorLevel) return;
    for (const server of world.servers) {
      if (server.supportedLevel >= floorLevel || world.isLostPermanently(server.id)) continue;
      world.kill(server);
      server.changeRelease(latestLevel);
    }
  }

  #replaceRelease(server: SimServer, level: FeatureLevel): void {
    const world = this.#world;
    if (world.isLostPermanently(server.id) || server.repairer !== null) return;
    if (server.supportedLevel === level) return;
    const wasRunning = server.isRunning;
    world.coverage.add(level < server.supportedLevel ? "rollbacks" : "upgrades");
    world.kill(server);
    server.changeRelease(level);
    world.recordEvent("gets-release", `n${server.id}`, `level-${level}`);
    if (wasRunning) this.#restartLater(server);
  }

  #requestUpgrade(count: number): void {
    const { cluster, plan, safety } = this.#world;
    safety.levels.isUpgradeRequested = true;
    const body = adminRequestSchema.encode({
      id: 1,
      command: { kind: "upgrade", level: latestLevel },
    });
    for (const { id } of cluster.leaders())
      this.#socket.send([{ to: cluster.addressOf(id), receiver: 0, kind: "admin-request", body }]);
    if (count > 1)
      this.#world.after(plan.timing.heartbeatMs, () => this.#requestUpgrade(count - 1));
  }
}
