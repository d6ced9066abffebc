/**
 * Simulates the operator of a cluster with mixed releases. It upgrades servers, rolls them back,
 * and requests a higher feature level, even before all servers support it. If a server stops
 * because its release is too old, or its peers refuse its handshake, it is upgraded.
 */
import type { Address } from "../../../../src/base/address.ts";
import type { FeatureLevel } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import { firstLevel, latestLevel } from "../../../../src/machine/feature-level.ts";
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
        onNodeEvent: ({ text }) => {
          if (text.endsWith("upgrade that node")) world.after(1, () => this.#upgradeRefused());
        },
      });
    }
  }

  /** Upgrades all old servers. The warning about them is rate limited, so it names only one. */
  #upgradeRefused(): void {
    const world = this.#world;
    for (const server of world.servers) {
      if (server.supportedLevel !== firstLevel || server.replica === null) continue;
      this.#replaceRelease(server, latestLevel);
    }
  }

  inject(random: Random): void {
    const { servers } = this.#world;
    const old = servers.filter(({ supportedLevel }) => supportedLevel === firstLevel);
    const drawn = random.below(20);
    if (drawn === 0) this.#replaceRelease(pick(random, servers), firstLevel);
    else if (drawn < 13 && old.length > 0) this.#replaceRelease(pick(random, old), latestLevel);
    else this.#requestUpgrade(attempts);
  }

  #replaceRelease(server: SimServer, level: FeatureLevel): void {
    const world = this.#world;
    if (world.isLostPermanently(server.id) || server.repairer !== null) return;
    if (server.supportedLevel === level) return;
    const wasRunning = server.isRunning;
    world.kill(server);
    server.changeRelease(level);
    world.coverage.add(level === firstLevel ? "rollbacks" : "upgrades");
    world.recordEvent("gets-release", `n${server.id}`, `level-${level}`);
    if (wasRunning) this.#restartLater(server);
  }

  #requestUpgrade(count: number): void {
    const { cluster, plan } = this.#world;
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
