/**
 * A fake cluster for testing lock and lease clients. The test sees every request and watch, and
 * chooses the results.
 */
import { must } from "../../../src/base/assert.ts";
import { logIndex, term, revision as toRevision } from "../../../src/base/ids.ts";
import { createLockServices } from "../../../src/client/locks/lock-client.ts";
import type { QueueWatchListener } from "../../../src/client/locks/queue-follower.ts";
import type { Request, RequestResult } from "../../../src/client/request.ts";
import type { WatchOptions } from "../../../src/client/watches/watch.ts";
import type { KeyVersion, Operation, Reply } from "../../../src/operations/command.ts";
import { SimClock } from "../../../src/simulator/clock.ts";

const requestId = { session: 2, sequence: 1 };

export const committed = (reply: Reply): RequestResult => ({
  ...{ kind: "committed", reply, index: logIndex(9), term: term(1), requestId },
});
export const unknown = { kind: "unknown", reason: "deadline", nodes: [], requestId } as const;
export const rejected = {
  ...({ kind: "rejected", reason: { kind: "no-leader" }, requestId: null, nodes: [] } as const),
};

export const listed = (
  items: readonly KeyVersion[],
  revision: number,
  continueAfter: string | null = null,
): RequestResult =>
  committed({ kind: "listed", items, revision: toRevision(revision), continueAfter });

type Pending = Request & { readonly onResult: (result: RequestResult) => void };

export class PlayedCluster {
  readonly clock = new SimClock();
  /** The requests that have not been answered yet, oldest first. */
  readonly pending: Pending[] = [];
  readonly watches = new Set<WatchOptions & QueueWatchListener>();
  readonly services = createLockServices({
    clock: this.clock,
    submit: (request, onResult) => this.pending.push({ ...request, onResult }),
    watch: (options, listener) => {
      const watch = { ...options, ...listener };
      this.watches.add(watch);
      return () => this.watches.delete(watch);
    },
  });

  get pendingKinds(): readonly string[] {
    return this.pending.map(({ operation }) => operation.kind);
  }

  /** Advances the clock to the absolute time `ms`, firing any timers that are due. */
  at(ms: number): this {
    this.clock.advance(ms - this.clock.now());
    return this;
  }

  request(kind: Operation["kind"]): Pending {
    const found = this.pending.find(({ operation }) => operation.kind === kind);
    return must(found, `there is a ${kind} request`);
  }

  /** Completes the oldest pending request of the given kind with `result`. */
  respond(kind: Operation["kind"], result: RequestResult): this {
    this.clock.advance(0);
    const request = this.request(kind);
    this.pending.splice(this.pending.indexOf(request), 1);
    request.onResult(result);
    this.clock.advance(0);
    return this;
  }

  /** Delivers an event to every watch whose prefix matches the event's key. */
  change(event: KeyVersion): this {
    for (const { prefix, onEvents } of [...this.watches])
      if (event.key.startsWith(prefix)) onEvents([event]);
    this.clock.advance(0);
    return this;
  }
}
