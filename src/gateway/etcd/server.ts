/** Serves the etcd API on a single port, both as gRPC over HTTP/2 and as JSON over HTTP/1.1. */

import http from "node:http";
import net from "node:net";
import tls from "node:tls";
import { type Address, isLoopback } from "../../base/address.ts";
import type { NodeAddress } from "../../client/nodes.ts";
import { Client, type ClientTarget } from "../../connection/client.ts";
import { Members } from "../../connection/members.ts";
import type { FeedMessage } from "../../diagnostics/reports/cluster-activity.ts";
import { hostToBind } from "../../platform/local-hosts.ts";
import type { Certificates } from "../certificates.ts";
import type { ControlAction } from "../control-action.ts";
import { stopTiming } from "../stop-timing.ts";
import { Callers, commonNameOf } from "./auth/callers.ts";
import { Passwords } from "./auth/passwords.ts";
import { findKeyProblem, watchServerKey } from "./auth/server-key.ts";
import { Tokens } from "./auth/tokens.ts";
import { readStatus } from "./auth/user-requests.ts";
import { OpenCalls } from "./calls.ts";
import { serveGrpc } from "./grpc/grpc.ts";
import type { Http2Connection } from "./grpc/http2.ts";
import { serveJson } from "./json-api.ts";
import { HistoryKeeper } from "./keys/history-keeper.ts";
import { MemberView, type ServerIdentity } from "./members.ts";
import type { EtcdServices } from "./services.ts";
import { EtcdStore } from "./store.ts";
import { ChangeFeed } from "./watches/change-feed.ts";
import { WatchGuard } from "./watches/watch-guard.ts";

export type EtcdServerOptions = {
  readonly listen: Address;
  readonly tls: Certificates | null;
  /** Additional host names under which the JSON API may be accessed. */
  readonly hostNames?: readonly string[];
  readonly target: ClientTarget;
  /** Interval between progress notifications for watches. */
  readonly progressMs?: number | undefined;
  readonly identity: ServerIdentity;
  /**
   * Called when the gateway starts rejecting all client requests because of a problem with its own
   * key, and if it starts with `hostNames` but without authentication.
   */
  readonly warn?: (problem: string) => void;
  /**
   * Fetches the status of the nodes. `members` are the members that the gateway currently knows
   * about.
   */
  readonly observe: (members: readonly NodeAddress[]) => Promise<readonly FeedMessage[]>;
  readonly control: (action: ControlAction, members: readonly NodeAddress[]) => Promise<void>;
};

/** Idle time after which the kernel starts sending TCP keep-alive probes to a client. */
const keepAliveMs = 30_000;

/** Timeout for receiving the headers of an HTTP/1.1 request. */
const headersMs = 60_000;

export class EtcdServer {
  readonly #services: EtcdServices;
  readonly #client: Client;
  readonly #server: net.Server;
  readonly #calls = new OpenCalls();
  /**
   * The open sockets and their HTTP/2 connections. The value is null if the socket uses HTTP/1.1 or
   * has not sent anything yet.
   */
  readonly #sockets = new Map<net.Socket, Http2Connection | null>();
  /** The HTTP/1.1 responses that are still in progress, with their sockets. */
  readonly #responses = new Map<http.ServerResponse, net.Socket>();
  readonly #stopped = Promise.withResolvers<void>();
  #isStopping = false;

  private constructor(services: EtcdServices, client: Client, options: EtcdServerOptions) {
    this.#services = services;
    this.#client = client;
    const calls = this.#calls;
    const callers = new Callers(services);
    const hasCertificate = options.tls !== null;
    const scheme = hasCertificate ? "https" : "http";
    const isLocal = isLoopback(options.listen.host);
    const site = { isLocal, hasCertificate, names: options.hostNames ?? [] };
    // The request timeout is disabled because the body of a watch request never ends.
    const json = http.createServer(
      { requestTimeout: 0, headersTimeout: headersMs },
      (request, response) => {
        this.#responses.set(response, request.socket);
        response.on("close", () => this.#responses.delete(response));
        if (this.#isStopping) closeAfter(response);
        void serveJson(request, response, { services, callers, calls, scheme, site });
      },
    );
    const onConnection = (socket: net.Socket): void => {
      this.#sockets.set(socket, null);
      socket.setKeepAlive(true, keepAliveMs);
      socket.on("error", () => socket.destroy());
      socket.on("close", () => this.#sockets.delete(socket));
      socket.once("data", (first: Uint8Array) => {
        // The HTTP/2 connection preface starts with "PRI".
        if (first[0] === 0x50 && first[1] === 0x52) {
          const connection = serveGrpc(socket, { callers, calls, scheme }, commonNameOf(socket));
          this.#sockets.set(socket, connection);
          if (this.#isStopping) connection.drain();
          return connection.receive(first);
        }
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
              ...secureContextOf(options.tls),
              // HTTP/1.1 is preferred, so that ordinary clients get the JSON API. gRPC clients
              // offer only HTTP/2.
              ALPNProtocols: ["http/1.1", "h2"],
              ...(options.tls.clientCa === null
                ? {}
                : { requestCert: true, rejectUnauthorized: true }),
            },
            onConnection,
          );
  }

  /** Starts a server. Rejects if the address is already in use. */
  static async listen(options: EtcdServerOptions): Promise<EtcdServer> {
    const { target, listen } = options;
    const client = await Client.open(target);
    const members = new Members(client);
    const observe = () => options.observe(members.known);
    const control = (action: ControlAction) => options.control(action, members.known);
    const store = new EtcdStore(client, target.cluster);
    const view = new MemberView(store, () => members.known, options.identity);
    // Learn the cluster ID and member ID up front, because every response header includes them.
    await view.own().catch(() => undefined);
    const services = {
      progressMs: options.progressMs,
      store,
      view,
      client,
      target,
      observe,
      control,
      findKeyProblem: () => findKeyProblem({ client, target }),
      feed: new ChangeFeed(client),
      guard: new WatchGuard(store),
      tokens: new Tokens(target.keys, Date.now),
      passwords: new Passwords(),
    };
    const server = new EtcdServer(services, client, options);
    const history = new HistoryKeeper(store);
    const stopListening = client.onStoreReplaced(() => history.onStoreReplaced());
    const stopKeyChecks = watchServerKey(services, (problem) => options.warn?.(problem));
    void server.#stopped.promise.then(() => {
      stopKeyChecks();
      stopListening();
      history.close();
      members.close();
    });
    await new Promise<void>((resolve, reject) => {
      server.#server.once("error", reject);
      server.#server.listen(listen.port, hostToBind(listen.host), resolve);
    });
    void server.#warnIfProxyIsOpen(options);
    return server;
  }

  /** The check waits for a leader, because a node's gateway often starts before there is one. */
  async #warnIfProxyIsOpen({ hostNames = [], tls, warn }: EtcdServerOptions): Promise<void> {
    if (hostNames.length === 0 || (tls !== null && tls.clientCa !== null)) return;
    const { store, feed } = this.#services;
    const status = await feed
      .repeat(
        () => readStatus(store),
        () => this.#server.listening,
      )
      .catch(() => null);
    if (status?.isEnabled === false)
      warn?.(
        `authentication is disabled, so every client that reaches ${hostNames.join(" or ")} (--etcd-host) can read and change all keys: add a root user and run \`etcdctl auth enable\`, or require a login in the proxy`,
      );
  }

  get port(): number {
    return (this.#server.address() as net.AddressInfo).port;
  }

  /** Uses these certificates for new connections. Existing connections are unaffected. */
  useCertificates(certificates: Certificates): void {
    (this.#server as tls.Server).setSecureContext(secureContextOf(certificates));
  }

  /**
   * Shuts down gracefully: rejects new connections and calls, waits up to `stopTiming.drainMs` for
   * open calls to finish, and then stops.
   */
  async drain(): Promise<void> {
    const startedAt = performance.now();
    this.#isStopping = true;
    this.#server.close();
    for (const connection of this.#sockets.values()) connection?.drain();
    for (const response of this.#responses.keys()) closeAfter(response);
    while (this.#sockets.size + this.#calls.count > 0) {
      const elapsedMs = performance.now() - startedAt;
      if (elapsedMs > stopTiming.drainMs) break;
      if (elapsedMs > stopTiming.graceMs) {
        this.#calls.stopWaiting();
        this.#closeIdleSockets();
      }
      await Bun.sleep(stopTiming.pollMs);
    }
    this.#calls.close();
    // Wait for the next event loop iteration, in which the last frames are flushed.
    await new Promise(setImmediate);
    this.stop();
  }

  #closeIdleSockets(): void {
    const busy = new Set(this.#responses.values());
    for (const [socket, connection] of this.#sockets)
      if (connection === null && !busy.has(socket)) socket.destroySoon();
  }

  /** Stops the server and closes all connections immediately. */
  stop(): void {
    this.#server.close();
    for (const socket of this.#sockets.keys()) socket.destroy();
    this.#calls.close();
    this.#services.feed.close();
    this.#services.guard.close();
    this.#stopped.resolve();
    this.#client.close();
  }
}

const secureContextOf = ({
  certificate,
  key,
  clientCa,
}: Certificates): tls.SecureContextOptions => ({
  cert: certificate,
  key,
  ...(clientCa === null ? {} : { ca: clientCa }),
});

/**
 * Tells the client that the connection closes after this response. HTTP/1.1 has no GOAWAY, so
 * without this header the client might send another request while the connection is closing.
 */
function closeAfter(response: http.ServerResponse): void {
  if (!response.headersSent) response.setHeader("connection", "close");
}
