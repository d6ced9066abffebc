/**
 * Asks the kernel of another machine whether a process listens at a UDP port. Only a connected socket tells which address has
 * refused a datagram, and on Node.js and macOS only such a socket reports it at all. So each probe has its own for a moment.
 */
import type { Socket } from "node:dgram";
import { type Address, formatAddress } from "../../base/address.ts";
import { errorCode } from "../../base/error.ts";
import { portProbeBytes } from "../../base/network.ts";

/** The socket for an address waits this long for a refusal. Further probes of that address use it too. */
const waitMs = 500;

export class PortProbes {
  readonly #onRefused: (address: Address) => void;
  /** By address. */
  readonly #open = new Map<string, { readonly send: () => void; readonly close: () => void }>();

  constructor(onRefused: (address: Address) => void) {
    this.#onRefused = onRefused;
  }

  /** The host must be numeric. Never throws: a probe that cannot be sent is like a lost one. */
  readonly probe = (to: Address): void => {
    try {
      const open = this.#open.get(formatAddress(to));
      if (open === undefined) this.#start(to);
      else open.send();
    } catch {
      // No descriptor is free, or the socket is not connected yet.
    }
  };

  #start(to: Address): void {
    // Most processes never probe, and need not load the module.
    const { createSocket } = require("node:dgram") as typeof import("node:dgram");
    const socket: Socket = createSocket(to.host.includes(":") ? "udp6" : "udp4");
    const name = formatAddress(to);
    let isClosed = false;
    const close = (): void => {
      if (isClosed) return;
      isClosed = true;
      clearTimeout(timer);
      this.#open.delete(name);
      socket.close();
    };
    const onError = (error: unknown): void => {
      if (error == null || isClosed) return;
      close();
      // The second code is that of Windows.
      const code = errorCode(error);
      if (code === "ECONNREFUSED" || code === "ECONNRESET") this.#onRefused(to);
    };
    const send = (): void => socket.send(Buffer.alloc(portProbeBytes), onError);
    const timer = setTimeout(close, waitMs);
    timer.unref?.();
    this.#open.set(name, { send, close });
    socket.on("error", onError);
    socket.unref();
    // Without `exclusive`, a worker of `node:cluster` would ask its primary for the socket.
    socket.bind({ port: 0, exclusive: true });
    socket.connect(to.port, to.host, (error?: unknown) =>
      error == null ? this.probe(to) : onError(error),
    );
  }

  close(): void {
    for (const { close } of [...this.#open.values()]) close();
  }
}
