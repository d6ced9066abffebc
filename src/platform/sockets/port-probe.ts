/**
 * Checks whether a process is listening on a remote UDP port, by sending a datagram and waiting for
 * a "port closed" error from the remote kernel.
 *
 * Each probed address gets its own short-lived, connected socket. If the socket were unconnected,
 * we could not tell which address caused the error. On Node.js and on macOS, an unconnected socket
 * would not report the error at all.
 */
import type { Socket } from "node:dgram";
import { type Address, formatAddress, isNumericHost } from "../../base/address.ts";
import { errorCode } from "../../base/error.ts";
import { portProbeBytes } from "../../base/network.ts";

/**
 * How long a probe socket stays open to wait for a "port closed" error. During that time, further
 * probes of the same address reuse the socket.
 */
const waitMs = 500;

export class PortProbes {
  readonly #onRefused: (address: Address) => void;
  /** The open probe sockets, by target address. */
  readonly #open = new Map<string, { readonly send: () => void; readonly close: () => void }>();

  constructor(onRefused: (address: Address) => void) {
    this.#onRefused = onRefused;
  }

  /**
   * Sends a probe to `to` if its host is numeric. Never throws, because a probe that cannot be
   * sent is no different from a lost one.
   */
  readonly probe = (to: Address): void => {
    // The socket would look up a host name by itself, bypassing the `LookupQueue`.
    if (!isNumericHost(to.host)) return;
    try {
      const open = this.#open.get(formatAddress(to));
      if (open === undefined) this.#start(to);
      else open.send();
    } catch {
      // Ignore the error. Sending can fail if the process is out of file descriptors or the socket
      // is not connected yet.
    }
  };

  #start(to: Address): void {
    // The module is loaded lazily because most processes never send a probe.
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
      // Windows reports a refused datagram as ECONNRESET.
      const code = errorCode(error);
      if (code === "ECONNREFUSED" || code === "ECONNRESET") this.#onRefused(to);
    };
    const send = (): void => socket.send(Buffer.alloc(portProbeBytes), onError);
    const timer = setTimeout(close, waitMs);
    timer.unref?.();
    this.#open.set(name, { send, close });
    socket.on("error", onError);
    socket.unref();
    // Without `exclusive`, a `node:cluster` worker would request the socket from the primary
    // process.
    socket.bind({ port: 0, exclusive: true });
    socket.connect(to.port, to.host, (error?: unknown) =>
      error == null ? this.probe(to) : onError(error),
    );
  }

  close(): void {
    for (const { close } of [...this.#open.values()]) close();
  }
}
