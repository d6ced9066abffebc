/**
 * Opens watches that start at the first log entry, spread across the nodes, and acknowledges every
 * batch immediately. Only each batch's position is decoded, so these watchers are faster than real
 * ones and the nodes do most of the work.
 */

import type { Address } from "../../src/base/address.ts";
import { type LogIndex, logIndex, revision } from "../../src/base/ids.ts";
import { datagramBytesDefault } from "../../src/base/network.ts";
import { watchCancelSchema, watchRequestSchema } from "../../src/operations/watch-messages.ts";
import { openSecureSocket, thisMachine } from "../../src/platform/secure-socket.ts";
import { randomId } from "../../src/platform/system.ts";
import type { DatagramKind, DatagramToSend } from "../../src/protocol/datagram.ts";
import type { RoleKeys } from "../../src/protocol/encryption.ts";
import { unpacker } from "../../src/protocol/messagepack.ts";

export type WatcherLoad = {
  /** Returns the total number of log entries received by all watchers. */
  readonly received: () => number;
  readonly stop: () => void;
};

/** How often a watcher resends its request, in case it was lost. */
const repeatMs = 1000;
const receiveWindow = 1 << 20;
/** Maximum number of watchers that share a socket, so that its buffer does not overflow. */
const watchersPerSocket = 50;

export async function startWatchers(
  nodes: readonly Address[],
  watcherCount: number,
  keys: RoleKeys,
): Promise<WatcherLoad> {
  const next = new Array<LogIndex>(watcherCount).fill(logIndex(1));
  const datagram = (id: number, kind: DatagramKind, body: Uint8Array): DatagramToSend => ({
    to: nodes[id % nodes.length]!,
    ...{ receiver: 0, kind, body },
  });
  const request = (id: number) => {
    const body = watchRequestSchema.encode({
      id,
      next: revision(next[id]!),
      receiveWindow,
      prefix: "",
    });
    return datagram(id, "watch-request", body);
  };
  const cancel = (id: number) => datagram(id, "watch-cancel", watchCancelSchema.encode({ id }));
  const idsFrom = (first: number): readonly number[] =>
    [...next.keys()].slice(first, first + watchersPerSocket);
  const openSocket = async (first: number) => {
    const socket = await openSecureSocket(
      thisMachine,
      { host: "127.0.0.1", port: 0 },
      {
        ...{ me: { cluster: 0, node: 0, incarnation: randomId() }, keys },
        datagramBytesMax: datagramBytesDefault.loopback,
        onDatagram: (datagram) => {
          if (datagram.kind !== "watch-events") return;
          unpacker.begin(datagram.body);
          const [id, from, to] = [unpacker.uint48(), unpacker.uint48(), unpacker.uint48()];
          if (id === null || from === null || to === null || from > next[id]! || to < next[id]!)
            return;
          next[id] = logIndex(to + 1);
          socket.send([request(id)]);
        },
      },
    );
    const repeat = () => socket.send(idsFrom(first).map(request));
    repeat();
    const timer = setInterval(repeat, repeatMs);
    return () => {
      clearInterval(timer);
      socket.send(idsFrom(first).map(cancel));
      socket.close();
    };
  };
  const closers: (() => void)[] = [];
  for (let first = 0; first < watcherCount; first += watchersPerSocket)
    closers.push(await openSocket(first));
  return {
    received: () => next.reduce((sum, index) => sum + index - 1, 0),
    stop: () => {
      for (const close of closers) close();
    },
  };
}
