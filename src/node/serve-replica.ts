/**
 * Connects a replica to the node's socket and disk. This wiring is the same for the regular replica
 * and for the stand-ins that answer while the journal is being replayed or repaired.
 */
import type { Address } from "../base/address.ts";
import type { Network } from "../base/network.ts";
import { isWarning } from "../base/node-event.ts";
import { ReplicaDriver, type ReplicaDriverOptions } from "../platform/replica-driver.ts";
import {
  type Machine,
  openSecureSocket,
  type SecureSocket,
  type SecureSocketOptions,
} from "../platform/secure-socket.ts";
import { systemClock } from "../platform/system.ts";
import type { Logger } from "./logger.ts";

type ServeOptions<Socket extends Network> = {
  readonly machine: Machine<Socket>;
  readonly listen: Address;
  readonly log: Logger;
  readonly socket: Omit<SecureSocketOptions, "onDatagram">;
  readonly driver: Omit<ReplicaDriverOptions, "clock" | "send" | "log">;
  /** Called once per turn of the replica, with the size of the messages that it has sent. */
  readonly onSent?: (bytes: number) => void;
};

export type ServedReplica<Socket extends Network> = {
  readonly socket: SecureSocket<Socket>;
  readonly driver: ReplicaDriver;
  /** Stops the replica and frees the port. */
  readonly close: () => void;
};

/** Opens the socket and starts the replica. Its first turn runs after the promise has resolved. */
export async function serveReplica<Socket extends Network>(
  options: ServeOptions<Socket>,
): Promise<ServedReplica<Socket>> {
  const { machine, listen, log, onSent } = options;
  const socket = await openSecureSocket(machine, listen, {
    ...options.socket,
    onDatagram: (datagram) => driver.onDatagram(datagram),
  });
  const driver = new ReplicaDriver({
    ...options.driver,
    clock: systemClock,
    send: (datagrams) => {
      // Sending can free the bodies.
      let bytes = 0;
      for (const { body } of datagrams) bytes += body.length;
      socket.send(datagrams);
      onSent?.(bytes);
    },
    log: ({ code, text }) => (isWarning(code) ? log.warn(text) : log.info(text)),
  });
  const close = (): void => {
    driver.stop();
    socket.close();
  };
  return { socket, driver, close };
}
