/** Serves etcd's API on one port: gRPC over HTTP/2, and JSON over HTTP/1.1. */

import http from "node:http";
import net from "node:net";
import tls from "node:tls";
import { type Address, isLoopback } from "../../base/address.ts";
import type { FeedMessage } from "../../client/cluster-activity.ts";
import type { NodeAddress } from "../../client/nodes.ts";
import { Client, type ClientTarget } from "../../platform/client.ts";
import { Members } from "../../platform/connection.ts";
import type { ControlAction } from "../control-action.ts";
import { ChangeFeed } from "./change-feed.ts";
import { serveGrpc } from "./grpc.ts";
import { serveJson } from "./json-api.ts";
import type { EtcdServices } from "./services.ts";
import { EtcdStore } from "./store.ts";

export type EtcdServerOptions = {
  readonly listen: Address;
  /** Certificate and private key in PEM format, and optionally that of the authority that signs the certificates of clients. */
  readonly tls: {
    readonly certificate: string;
    readonly key: string;
    readonly clientCa: string | null;
  } | null;
  readonly target: ClientTarget;
  /** `members`: those that the server has learned. */
  readonly observe: (members: readonly NodeAddress[]) => Promise<readonly FeedMessage[]>;
  readonly control: (action: ControlAction, members: readonly NodeAddress[]) => Promise<void>;
};

/** After this time without data, the kernel checks whether the machine of a client still responds. */
const keepAliveMs = 30_000;

export class EtcdServer {
  readonly #services: EtcdServices;
  readonly #client: Client;
  readonly #server: net.Server;
  readonly #sockets = new Set<net.Socket>();

  private constructor(services: EtcdServices, client: Client, options: EtcdServerOptions) {
    this.#services = services;
    this.#client = client;
    const isLocal = isLoopback(options.listen.host);
    const scheme = options.tls === null ? "http" : "https";
    const json = http.createServer(
      (request, response) => void serveJson(request, response, { services, scheme, isLocal }),
    );
    const onConnection = (socket: net.Socket): void => {
      this.#sockets.add(socket);
      socket.setKeepAlive(true, keepAliveMs);
      socket.on("error", () => socket.destroy());
      socket.on("close", () => this.#sockets.delete(socket));
      socket.once("data", (first: Uint8Array) => {
        // HTTP/2 begins with "PRI".
        if (first[0] === 0x50 && first[1] === 0x52)
          return serveGrpc(socket, services, scheme).receive(first);
        socket.pause();
        socket.unshift(first);
        json.emit("connection", socket);
        socket.resume();
      });
    };
    this.#server =
      options.tls === null
        ? net.createServer({ noDelay: true }, onConnection)
        : tls.createServer(
            {
              cert: options.tls.certificate,
              key: options.tls.key,
              // gRPC clients offer only HTTP/2. Others get JSON.
              ALPNProtocols: ["http/1.1", "h2"],
              ...(options.tls.clientCa === null
                ? {}
                : { ca: options.tls.clientCa, requestCert: true, rejectUnauthorized: true }),
            },
            onConnection,
          );
  }

  /** Rejects if the address is in use. */
  static async listen(options: EtcdServerOptions): Promise<EtcdServer> {
    const { target, listen } = options;
    const client = await Client.open(target);
    const members = new Members(client);
    const observe = () => options.observe(members.known);
    const control = (action: ControlAction) => options.control(action, members.known);
    const store = new EtcdStore(client, target.cluster);
    const services = { store, client, target, observe, control, feed: new ChangeFeed(client) };
    const server = new EtcdServer(services, client, options);
    server.#server.once("close", () => members.close());
    await new Promise<void>((resolve, reject) => {
      server.#server.once("error", reject);
      server.#server.listen(listen.port, listen.host, resolve);
    });
    return server;
  }

  get port(): number {
    return (this.#server.address() as net.AddressInfo).port;
  }

  stop(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
    this.#services.feed.close();
    this.#client.close();
  }
}
