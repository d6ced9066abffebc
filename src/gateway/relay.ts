/**
 * `/client`: carries the datagrams between a client and the nodes in WebSocket messages, for clients that cannot use UDP. The
 * datagrams stay encrypted between client and node, so the gateway cannot read or change them, and a client needs no other key.
 *
 * FRAMES. First, the gateway sends one text message: `{"nodes":["10.0.0.1:7101",…],"datagramBytesMax":1200}`. After it, each binary
 * message is one datagram: u8 length of an address, the address of the node as text, the datagram.
 *
 * Like a network, the relay loses datagrams rather than keep them: if a client reads slowly, those for it are dropped, and the
 * nodes send again what matters.
 */
import type { Server, ServerWebSocket, WebSocketHandler } from "bun";
import { type Address, formatAddress } from "../base/address.ts";
import type { Network } from "../base/network.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { clientLimits } from "../client/timing.ts";
import { type ClientMachine, localAddressFor, realMachine } from "../connection/client.ts";
import { resolveAddress } from "../platform/resolve-host.ts";
import { decodeFrame, encodeFrame, type Greeting } from "../platform/websocket-network.ts";
import { stopTiming } from "./stop-timing.ts";

const limits = {
  clientsMax: 4096,
  /** Bytes that wait for a slow client. Further datagrams are dropped. */
  waitingBytesMax: 256 << 10,
  /** A frame contains one datagram and an address. */
  frameBytesMax: 66_000,
  membersMs: 2000,
  /** A relay that stops waits at most this long for a pause in the datagrams. */
  drainMs: 1000,
} as const;

/** Each client has its own socket, because the nodes distinguish clients by their addresses. */
export type RelayedClient = {
  readonly udp: Network;
  /** For the numeric address of a node, the name that the client used last. The client expects responses from that name. */
  readonly names: Map<string, string>;
  webSocket: ServerWebSocket<RelayedClient> | null;
};

type RelayOptions = {
  readonly nodes: readonly NodeAddress[];
  readonly datagramBytesMax: number;
  /** Default: UDP. */
  readonly openSocket?: ClientMachine["openSocket"];
  /** Asks the cluster for its members. */
  readonly findMembers: () => Promise<readonly NodeAddress[]>;
};

export class Relay {
  readonly #options: RelayOptions;
  /** Numeric addresses of the members by their names. Datagrams are sent nowhere else. */
  readonly #addresses = new Map<string, Address>();
  #refreshedAt = Number.NEGATIVE_INFINITY;
  readonly #webSockets = new Set<ServerWebSocket<RelayedClient>>();
  #frameCount = 0;

  constructor(options: RelayOptions) {
    this.#options = options;
    for (const node of options.nodes) {
      // Clients accept no port 0. An embedded node without a port answers at every address.
      const address = { ...node.address, port: node.address.port || 1 };
      this.#addresses.set(formatAddress(address), address);
    }
  }

  /** `address` is the name of a member, or the numeric address that this name has now. */
  #findMember(address: string): Address | undefined {
    const addresses = this.#addresses;
    return (
      addresses.get(address) ?? addresses.values().find((one) => formatAddress(one) === address)
    );
  }

  /** Members can be added and can move. */
  async #refreshMembers(): Promise<void> {
    if (performance.now() - this.#refreshedAt < limits.membersMs) return;
    this.#refreshedAt = performance.now();
    for (const { address } of await this.#options.findMembers()) {
      const numeric = await resolveAddress(address);
      if (numeric !== null && numeric.port !== 0) this.#addAddress(formatAddress(address), numeric);
    }
  }

  /** Current members are added again at each refresh, so only former addresses are evicted. */
  #addAddress(name: string, numeric: Address): void {
    const addresses = this.#addresses;
    if (!addresses.has(name) && addresses.size >= clientLimits.nodesMax)
      addresses.delete(addresses.keys().next().value!);
    addresses.delete(name);
    addresses.set(name, numeric);
  }

  /** Returns a response if the request cannot become a WebSocket. */
  async accept(request: Request, server: Server<RelayedClient>): Promise<Response | undefined> {
    if (this.#webSockets.size >= limits.clientsMax)
      return new Response("too many clients\n", { status: 503 });
    await this.#refreshMembers();
    const client: { webSocket: RelayedClient["webSocket"] } = { webSocket: null };
    const names = new Map<string, string>();
    const { openSocket = realMachine.openSocket } = this.#options;
    const udp = await openSocket(localAddressFor(this.#options), {
      onDatagram: (from, bytes) => {
        const source = formatAddress(from);
        // A node may respond from another address of its machine. The client knows it by its channel.
        const mayBeNode =
          names.has(source) || this.#addresses.values().some(({ port }) => port === from.port);
        if (mayBeNode) client.webSocket?.send(encodeFrame(names.get(source) ?? source, bytes));
      },
    });
    if (server.upgrade(request, { data: Object.assign(client, { udp, names }) })) return undefined;
    udp.close();
    return new Response("this is a WebSocket\n", { status: 426 });
  }

  /**
   * Closes the WebSockets. The relay cannot see which requests are open, so it waits for a pause. A client repeats the rest through
   * the next gateway, and its session applies them once.
   */
  async drain(): Promise<void> {
    const deadline = performance.now() + limits.drainMs;
    let seen = -1;
    while (this.#webSockets.size > 0 && seen !== this.#frameCount && performance.now() < deadline) {
      seen = this.#frameCount;
      await Bun.sleep(stopTiming.graceMs);
    }
    for (const webSocket of this.#webSockets) webSocket.close(1001, "the server stops");
  }

  readonly handler: WebSocketHandler<RelayedClient> = {
    maxPayloadLength: limits.frameBytesMax,
    backpressureLimit: limits.waitingBytesMax,
    open: (webSocket) => {
      this.#webSockets.add(webSocket);
      webSocket.data.webSocket = webSocket;
      const { datagramBytesMax } = this.#options;
      // A client may be unable to resolve the host names of the members.
      const nodes = [...new Set(this.#addresses.values().map(formatAddress))];
      const greeting: Greeting = { nodes, datagramBytesMax };
      webSocket.send(JSON.stringify(greeting));
    },
    message: ({ data }, frame) => {
      this.#frameCount += 1;
      const decoded = typeof frame === "string" ? null : decodeFrame(frame);
      const to = this.#findMember(decoded?.node ?? "");
      if (decoded !== null && to !== undefined) {
        data.names.set(formatAddress(to), decoded.node);
        data.udp.send([{ to, bytes: decoded.datagram }]);
      }
      void this.#refreshMembers();
    },
    close: (webSocket) => {
      this.#webSockets.delete(webSocket);
      webSocket.data.udp.close();
    },
  };
}
