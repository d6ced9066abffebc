/**
 * Records a simulated cluster's activity for the web UI, like the activity feed of a real cluster.
 */
import { NodeActivityReader } from "../../../../src/diagnostics/reports/cluster-activity.ts";
import type { Recording } from "../../../../src/page/model/recording.ts";
import type { SimCluster } from "../../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";

type ObservedServer = {
  readonly reader: NodeActivityReader;
  observedAt: number;
  error: string | null;
};

export class ClusterObserver {
  readonly #cluster: SimCluster;
  readonly #recording: Recording;
  readonly #observed = new Map<SimServer, ObservedServer>();

  constructor(cluster: SimCluster, recording: Recording) {
    this.#cluster = cluster;
    this.#recording = recording;
  }

  /** Polls every node that has not been polled within the last `intervalMs`. */
  observeAll(intervalMs: number): void {
    for (const server of this.#cluster.servers.values()) this.observe(server, intervalMs);
  }

  observe(server: SimServer, intervalMs: number): void {
    const at = this.#cluster.clock.now();
    const observed = this.#stateOf(server);
    const { replica } = server;
    const error = errorOf(server);
    if (error === observed.error && at - observed.observedAt < intervalMs) return;
    Object.assign(observed, { observedAt: at, error });
    const address = this.#cluster.addressName(server.id);
    const message = { at, node: server.id, address, error };
    if (replica === null || error !== null)
      return this.#recording.add({ ...message, activity: null });
    for (let isComplete = false; !isComplete;) {
      const { reader } = observed;
      const activity = replica.activity({ id: 0, ...reader.request });
      // The replica knows only the time of its last turn, so we substitute the current time.
      const present = { ...activity, now: server.localClock.now() };
      const read = reader.read(present, { sentAt: at, receivedAt: at });
      if (read !== null) this.#recording.add({ ...message, activity: read });
      isComplete = read !== null && read.events.length === 0;
    }
  }

  #stateOf(server: SimServer): ObservedServer {
    const known = this.#observed.get(server);
    if (known !== undefined) return known;
    const reader = new NodeActivityReader();
    const observed = { reader, observedAt: Number.NEGATIVE_INFINITY, error: null };
    this.#observed.set(server, observed);
    return observed;
  }
}

/** Returns the reason why the server would not respond, or null if it would. */
function errorOf({ isPaused, isRunning, replica }: SimServer): string | null {
  if (isPaused) return "paused";
  if (!isRunning) return "stopped";
  return replica === null ? "repairing" : null;
}
