/** Tests that an aborted membership request, for example from a stopped node, leaves no timer. */
import { afterEach, expect, onTestFinished, test } from "bun:test";
import { getEventListeners } from "node:events";
import { runAdminRequest } from "../../../src/connection/node-client.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { restoreStubs, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

test.each([false, true])(
  "an abort ends a request to a silent node at once (sent: %p)",
  async (isSent) => {
    const received = Promise.withResolvers();
    const silent = await Bun.udpSocket({
      hostname: "127.0.0.1",
      socket: { data: received.resolve },
    });
    onTestFinished(() => silent.close());
    const time = stubTime();
    const stop = new AbortController();
    const request = runAdminRequest({
      action: { kind: "change", changes: [{ kind: "promote", id: 2 }] },
      nodes: () => [{ host: "127.0.0.1", port: silent.port }],
      clusterId: 7,
      keys: wellKnownKeys,
      timeoutMs: 5000,
      signal: stop.signal,
    });
    if (isSent) await received.promise;
    stop.abort();
    expect([await request, time.timerCount()]).toEqual([{ kind: "timed-out", reason: null }, 0]);
    expect(getEventListeners(stop.signal, "abort")).toEqual([]);
  },
);
