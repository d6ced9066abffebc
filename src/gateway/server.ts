/**
 * The HTTP server of a node or a cluster. It serves health checks, metrics, the web UI and the
 * endpoints that the web UI uses. The server is an ordinary client of the cluster and runs in a
 * separate process, so a node is unaffected if the server is overloaded or crashes.
 *
 * ```
 *    GET  /                the web UI
 *    GET  /livez, /readyz  health checks; `?verbose` lists them, and `?nodes` checks every node
 *    GET  /metrics         Prometheus metrics
 *    GET  /status          the status of all nodes, as JSON
 *    GET  /session         the caller's permissions
 *    GET  /feed            a stream of all nodes' activity, one JSON object per line
 *    GET  /client          a WebSocket that relays a client's datagrams (relay.ts)
 *    POST /request         a store operation in its wire encoding (operations/encoding.ts)
 *                          or with `?batch`, several reads (read-batch.ts)
 *    POST /control         kill, partition and other actions, as JSON (ControlAction)
 * ```
 *
 * The web UI and the health checks need no key. A direct request on loopback needs none for /metrics
 * and /status either, which expose no stored data other than names. The key of a WebSocket client is
 * checked by the nodes. All other requests need a key (access.ts).
 *
 * The keys of a cluster without a secret are publicly known. Unless `isInsecure` is set, such a
 * cluster's gateway accepts only its token, also for /metrics and /status, and has no WebSocket.
 *
 * A server that listens on a network without a certificate only answers health checks. HEAD is
 * handled like GET, but without the body.
 */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Server } from "bun";
import { type Address, formatAddress, isLoopback, isNumericHost } from "../base/address.ts";
import { encodeUtf8 } from "../base/bytes.ts";
import { errorMessage, OperatorError } from "../base/error.ts";
import { toSafeMessage } from "../base/safe-message.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { otherSecretText } from "../client/request.ts";
import { Client, type ClientMachine, realMachine } from "../connection/client.ts";
import { ClusterObserver } from "../connection/cluster-observer.ts";
import { type Committed, Connection, type Failed } from "../connection/connection.ts";
import { Members } from "../connection/members.ts";
import { diagnoseCluster } from "../diagnostics/diagnosis.ts";
import { formatMetrics, metricsContentType } from "../diagnostics/metrics.ts";
import { type FeedMessage, statusOf } from "../diagnostics/reports/cluster-activity.ts";
import { requestError } from "../library/errors.ts";
import { keyCallsOf } from "../library/key-calls.ts";
import { QueueMetrics } from "../library/monitoring/queue-metrics.ts";
import { type Operation, type Reply, storeLimits } from "../operations/command.ts";
import { isReadOperation } from "../operations/declarations.ts";
import { operationSchema, replySchema } from "../operations/encoding.ts";
import { replyWithoutTimes } from "../operations/key-timestamps.ts";
import { needsOperator } from "../operations/validation.ts";
import { hostToBind } from "../platform/local-hosts.ts";
import { activityLimits } from "../protocol/activity.ts";
import { type RoleKeys, wellKnownKeys } from "../protocol/encryption.ts";
import {
  type HttpRole,
  includesRole,
  isClientOrigin,
  isOwnHost,
  isOwnOrigin,
  isProxied,
  type PageSession,
  readerTokenOf,
  roleOf,
  secretAdvice,
  unbufferedHeaders,
} from "./access.ts";
import type { Certificates } from "./certificates.ts";
import {
  type ControlAction,
  type Faults,
  type FeedLine,
  parseControlAction,
} from "./control-action.ts";
import { type HealthPath, healthResponse, servingResponse } from "./health.ts";
import { addKeyHeaders, authorizationsOf, challenge } from "./key-header.ts";
import { readBatchLimits, readsSchema, repliesSchema } from "./read-batch.ts";
import { Relay, type RelayedClient } from "./relay.ts";
import { stopTiming } from "./stop-timing.ts";

export type GatewayOptions = {
  readonly listen: Address;
  /**
   * The TLS certificate, or null for plain HTTP. On a non-loopback address, only health checks are
   * served over plain HTTP.
   */
  readonly tls: Certificates | null;
  /** The cluster's nodes, with their hosts resolved to IP addresses. */
  readonly nodes: readonly NodeAddress[];
  /** The nodes' addresses before they were resolved, so that the gateway can follow their names. */
  readonly namedNodes?: readonly Address[] | undefined;
  /**
   * The node that this server belongs to, and that its health checks and metrics describe. If it is
   * null, the metrics describe all nodes, and the health checks whether this server can serve.
   */
  readonly ownNode: NodeAddress | null;
  /** Set for the server of `cluster up`, whose health checks cover all of its nodes. */
  readonly isSupervised?: boolean;
  readonly clusterId: number;
  readonly keys: RoleKeys;
  /**
   * Whether the cluster appears to have a secret at startup. The relay does not rely on this,
   * because a node can start later without one.
   */
  readonly hasSecret: boolean;
  /** Whether to serve clients on loopback even if the cluster has no secret (`--insecure`). */
  readonly isInsecure: boolean;
  /** Called the first time that the relay disconnects a client because a node has no secret. */
  readonly onMissingSecret?: () => void;
  /**
   * The additional allowed origins. These are the origins of reverse proxies and of other websites
   * that may connect to `/client`.
   */
  readonly origins: readonly string[];
  /** An optional path prefix that requests may use, such as "/boat". Empty for no prefix. */
  readonly path: string;
  readonly token: string | null;
  readonly datagramBytesMax: number;
  /** The transport used to reach the nodes. Defaults to UDP. */
  readonly machine?: ClientMachine | undefined;
  /** Executes an operator's action. Throws an OperatorError if the action is not possible. */
  readonly control: (action: ControlAction, members: readonly NodeAddress[]) => Promise<void>;
  /** Whether `control` can start and stop nodes. */
  readonly controlsProcesses: boolean;
  /** Returns the recent faults of a `cluster up` cluster, or an empty list if they are unknown. */
  readonly readFaults?: (() => Promise<readonly Faults[]>) | undefined;
  /** The absolute path of the data folder, for a `cluster up` cluster or an embedded node. */
  readonly dataFolder?: string | undefined;
};

export const httpLimits = {
  responseMs: 1000,
  requestMs: 5000,
  /** How long a readiness check waits for the cluster. It outlasts an election. */
  readyMs: 3000,
  /** How often an activity feed polls each node. */
  feedMs: 500,
  feedsMax: 32,
  /**
   * Maximum number of bytes buffered for an activity feed. Above this limit, the feed stops polling
   * the nodes until the HTTP client catches up. In the meantime, new events stay on the nodes.
   */
  feedWaitingBytesMax: 1 << 20,
  bodyBytesMax: 2 * storeLimits.valueBytesMax,
} as const;

export class Gateway {
  readonly #options: GatewayOptions;
  readonly #isLocal: boolean;
  /**
   * Whether clients can safely send their keys to this server. Always true if the server listens on
   * loopback. On other addresses, true only with both TLS and a cluster secret.
   */
  readonly #isPrivate: boolean;
  /** Observes all members, for `/status`. */
  readonly #clusterObserver: ClusterObserver;
  /** Observes the nodes that the health checks and metrics describe (see `ownNode`). */
  readonly #healthObserver: ClusterObserver;
  /** Asks the nodes without a key. Null once the cluster is expected to have a secret. */
  #keylessObserver: ClusterObserver | null;
  readonly #relay: Relay;
  readonly #queueMetrics: QueueMetrics;
  readonly #page = readPage();
  readonly #hostNames: readonly string[];
  /**
   * The Bun servers. The first server accepts new connections. The remaining servers were replaced
   * when the certificate changed and are only finishing their open requests.
   */
  #servers: readonly Server<RelayedClient>[];
  #tls: Certificates | null;
  /**
   * The connection to the cluster. The rest of the server also relies on this connection to
   * discover the cluster's members.
   */
  readonly #connection: Promise<{
    readonly cluster: Connection<Client>;
    readonly members: Members;
  }>;
  /** The open feeds, each represented by a function that closes it. */
  readonly #feeds = new Set<() => void>();
  /** The read of a readiness check. Probes need no key, so concurrent ones share it. */
  #probe: Promise<string | null> | null = null;
  #lastRequestAt = Number.NEGATIVE_INFINITY;
  #isStopping = false;

  constructor(options: GatewayOptions) {
    const { listen, tls, ownNode, nodes } = options;
    this.#options = options;
    this.#isLocal = isLoopback(listen.host);
    this.#isPrivate = this.#isLocal || (tls !== null && options.hasSecret);
    this.#clusterObserver = this.#observe(nodes, { followsMembers: true, wantsEvents: false });
    this.#healthObserver =
      ownNode === null
        ? this.#clusterObserver
        : this.#observe([ownNode], { followsMembers: false, wantsEvents: false });
    const { machine = realMachine } = options;
    const names = (options.namedNodes ?? []).map((address) => ({ id: null, address }));
    this.#keylessObserver = options.hasSecret
      ? null
      : this.#observe([...nodes, ...names], {
          followsMembers: false,
          wantsEvents: false,
          keys: wellKnownKeys,
        });
    this.#relay = new Relay({
      keys: options.keys,
      onMissingSecret: options.onMissingSecret,
      nodes,
      openSocket: machine.openSocket,
      datagramBytesMax: options.datagramBytesMax,
      findMembers: () => this.#findAddresses(),
      readAddressBook: async () => (await this.#connection).cluster.client.addresses,
    });
    this.#hostNames = options.origins.map((origin) => new URL(origin).host);
    this.#tls = tls;
    this.#servers = [this.#listen(listen.port, tls)];
    const { clusterId: cluster, keys, datagramBytesMax } = options;
    // Passing `namedNodes` makes the client resolve the host names of the members that it
    // discovers.
    const namedNodes = options.namedNodes ?? nodes.map(({ address }) => address);
    this.#connection = Client.open({
      nodes,
      namedNodes,
      cluster,
      keys,
      datagramBytesMax,
      machine,
    }).then((client) => ({ cluster: new Connection(client), members: new Members(client) }));
    const read = async (operation: Operation): Promise<Committed> => {
      const { cluster } = await this.#connection;
      const outcome = await cluster.send({ operation }, httpLimits.requestMs);
      if (outcome.kind === "committed") return outcome;
      throw requestError(outcome.failure, { hint: "" });
    };
    this.#queueMetrics = new QueueMetrics(keyCallsOf({ read, send: read }), machine.clock);
  }

  #listen(port: number, tls: Certificates | null): Server<RelayedClient> {
    return Bun.serve({
      hostname: hostToBind(this.#options.listen.host),
      port,
      ...(tls === null ? {} : { tls: { cert: tls.certificate, key: tls.key } }),
      maxRequestBodySize: httpLimits.bodyBytesMax,
      // Feeds never hit this timeout, because they send something at least once a second.
      idleTimeout: 30,
      fetch: async (request, server) => {
        this.#lastRequestAt = performance.now();
        const response = await this.#respond(request, server);
        // Set the default content type explicitly, because Bun only adds it when it sends a body,
        // and so not for HEAD.
        if (response?.headers.has("content-type") === false)
          response.headers.set("content-type", "text/plain;charset=utf-8");
        if (response !== undefined) addKeyHeaders(request, response);
        if (this.#isStopping || server !== this.#servers[0])
          response?.headers.set("connection", "close");
        return response;
      },
      websocket: this.#relay.handler,
      error: (error) => errorResponse(500, errorMessage(error)),
    });
  }

  /**
   * Uses these certificates for new connections. A Bun server cannot change its certificate, so a
   * new server takes over the port.
   */
  useCertificates(certificates: Certificates): void {
    const { port } = this;
    const [previous, ...earlier] = this.#servers;
    const others = [previous!, ...earlier.filter(isBusy)];
    void previous!.stop();
    try {
      this.#servers = [this.#listen(port, certificates), ...others];
      this.#tls = certificates;
    } catch (error) {
      this.#servers = [this.#listen(port, this.#tls), ...others];
      throw error;
    }
  }

  async #knownMembers(): Promise<readonly NodeAddress[]> {
    return (await this.#connection).members.known;
  }

  /** Returns the members' addresses, and all other IP addresses that the gateway's client uses. */
  async #findAddresses(): Promise<readonly NodeAddress[]> {
    const { cluster, members } = await this.#connection;
    const listed = await members.refresh();
    return [
      ...cluster.client.addresses.filter(({ address }) => isNumericHost(address.host)),
      ...listed,
    ];
  }

  async #poll(observer: ClusterObserver): Promise<readonly FeedMessage[]> {
    return observer.observe(await this.#knownMembers());
  }

  /** The nodes can have a secret that the gateway was not given, or get one after it has started. */
  async #expectsSecret(): Promise<boolean> {
    const messages = (await this.#keylessObserver?.observe()) ?? [];
    if (messages.some(({ error }) => error?.includes(otherSecretText))) {
      this.#keylessObserver?.close();
      this.#keylessObserver = null;
    }
    return this.#keylessObserver === null;
  }

  get port(): number {
    return this.#servers[0]!.port ?? this.#options.listen.port;
  }

  /**
   * Shuts down gracefully: rejects new connections, waits up to `stopTiming.drainMs` for open
   * requests to finish, and then stops.
   */
  async drain(): Promise<void> {
    const startedAt = performance.now();
    this.#isStopping = true;
    void this.#servers[0]!.stop();
    for (const end of this.#feeds) end();
    await this.#relay.drain();
    // Allow a grace period, because a client that sends back-to-back requests looks idle between
    // them.
    const isInUse = (): boolean =>
      this.#servers.some(({ pendingRequests }) => pendingRequests > 0) ||
      performance.now() - Math.min(this.#lastRequestAt, startedAt) < stopTiming.graceMs;
    while (isInUse() && performance.now() - startedAt < stopTiming.drainMs)
      await Bun.sleep(stopTiming.pollMs);
    for (const server of this.#servers) void server.stop(true);
    for (const observer of new Set([this.#clusterObserver, this.#healthObserver])) observer.close();
    this.#keylessObserver?.close();
    const { cluster, members } = await this.#connection;
    members.close();
    cluster.client.close();
  }

  #observe(
    nodes: readonly NodeAddress[],
    how: {
      keys?: RoleKeys;
      followsMembers: boolean;
      wantsEvents: boolean;
      onMessage?: (m: FeedMessage) => void;
    },
  ): ClusterObserver {
    const { namedNodes, clusterId, keys, machine = realMachine } = this.#options;
    return new ClusterObserver({
      nodes,
      namedNodes,
      clusterId,
      keys,
      machine,
      timeoutMs: httpLimits.responseMs,
      ...how,
    });
  }

  async #respond(request: Request, server: Server<RelayedClient>): Promise<Response | undefined> {
    const { origins, path, keys, token, hasSecret, isInsecure } = this.#options;
    const host = request.headers.get("host");
    const origin = request.headers.get("origin");
    // A missing Host header is allowed, because HTTP/1.0 health checks omit it and browsers always
    // send it.
    if (host !== null && !isOwnHost(host, this.#isLocal, this.#hostNames))
      return errorResponse(
        421,
        "the host name does not match this server; if you use a reverse proxy, list its origin in --http-origin",
      );
    const { pathname: whole, searchParams } = new URL(request.url, "http://localhost");
    const pathname = `${whole}/`.startsWith(`${path}/`) ? whole.slice(path.length) || "/" : whole;
    const isHead = request.method === "HEAD";
    const route = `${isHead ? "GET" : request.method} ${pathname}`;
    // A proxy may have rewritten the Host header, which would make the same-origin check fail. We
    // therefore also accept a request if its origin is listed in `origins` and it has a key. This
    // is safe because browsers send a key only for requests from this server's own web UI.
    const isPermittedSite =
      route === "GET /client"
        ? isClientOrigin(origin, { ...this.#options, isLocal: this.#isLocal })
        : origins.includes(origin ?? "") && authorizationsOf(request.headers).length > 0;
    const isOtherSite = !isOwnOrigin(request.headers, origins);
    if (isOtherSite && !isPermittedSite)
      return errorResponse(
        403,
        "the request comes from an origin that is not listed in --http-origin",
      );
    const needed = neededRoles.get(route);
    if (needed === undefined) return errorResponse(404, `${route} does not exist`);
    if (!this.#isPrivate && !["/livez", "/readyz"].includes(pathname))
      return errorResponse(
        403,
        "without a certificate and a secret, only /livez and /readyz exist",
      );
    const needsSecret = !this.#isLocal || !isInsecure;
    if (needsSecret && route === "GET /client" && !(await this.#expectsSecret()))
      return errorResponse(
        403,
        `the store has no secret, so this gateway serves no clients: ${secretAdvice}`,
      );
    const access = { keys: needsSecret && keys === wellKnownKeys ? null : keys, token };
    const [role = null] = authorizationsOf(request.headers).flatMap(
      (value) => roleOf(value, access) ?? [],
    );
    const isLocalCaller =
      this.#isLocal && !isProxied(request.headers, { port: this.port, origins });
    const isPublic =
      needed === "none" ||
      (needed === "none-on-loopback" && isLocalCaller && (hasSecret || isInsecure));
    const neededRole = needed === "operator" ? needed : "reader";
    if (!isPublic && !includesRole(role, neededRole)) {
      const explanation =
        access.keys === null
          ? `${route} needs the key in the link that the gateway has printed, because the store has no secret; for other clients, ${secretAdvice}`
          : explainMissingKey(route, neededRole, request.headers);
      return errorResponse(401, explanation, challenge);
    }
    if (
      this.#isStopping &&
      (route === "GET /client" || route === "GET /feed" || route === "GET /readyz")
    )
      return errorResponse(503, "the server stops");
    switch (route) {
      case "GET /":
        return new Response(this.#page, { headers: pageHeaders });
      case "GET /livez":
      case "GET /readyz":
        return this.#checkHealth(pathname as HealthPath, searchParams);
      case "GET /metrics": {
        const [nodes, queues] = await Promise.all([
          this.#poll(this.#healthObserver),
          this.#queueMetrics.format(),
        ]);
        return new Response(formatMetrics(nodes) + queues, {
          headers: { "content-type": metricsContentType },
        });
      }
      case "GET /status":
        return Response.json(
          statusJson(await this.#poll(this.#clusterObserver), this.#options.ownNode),
        );
      case "GET /session": {
        const { controlsProcesses } = this.#options;
        const linkKey = token === null ? null : readerTokenOf(token);
        const dataFolder = role === "operator" ? this.#options.dataFolder : undefined;
        return Response.json({
          role,
          controlsProcesses,
          linkKey,
          dataFolder,
        } satisfies PageSession);
      }
      case "GET /client":
        return this.#relay.accept(request, server, { needsSecret: needsSecret || isOtherSite });
      case "GET /feed":
        if (isHead) return new Response(null, { headers: feedHeaders });
        return this.#feed(request.signal, await this.#knownMembers());
      case "POST /request":
        return this.#execute(request, role, searchParams);
      default:
        return this.#control(request);
    }
  }

  async #checkHealth(path: HealthPath, query: URLSearchParams): Promise<Response> {
    const { ownNode, isSupervised = false } = this.#options;
    const isVerbose = query.has("verbose");
    if (query.has("nodes"))
      return healthResponse(path, await this.#poll(this.#clusterObserver), isVerbose);
    if (ownNode !== null || isSupervised)
      return healthResponse(path, await this.#poll(this.#healthObserver), isVerbose);
    if (path === "/livez") return servingResponse(path, null, isVerbose);
    this.#probe ??= this.#findClusterProblem().finally(() => {
      this.#probe = null;
    });
    return servingResponse(path, await this.#probe, isVerbose);
  }

  /**
   * Returns why the cluster does not answer a linearizable read, or null if it does. The store's
   * identity can be read during a restore too, which may have to reach the cluster through this server.
   */
  async #findClusterProblem(): Promise<string | null> {
    const { cluster } = await this.#connection;
    const outcome = await cluster.send({ operation: { kind: "identity" } }, httpLimits.readyMs);
    return outcome.kind === "committed" ? null : toSafeMessage(outcome.failure.reason);
  }

  /**
   * Opens an activity feed. Each feed needs its own `ClusterObserver`, because a new feed starts
   * from the oldest events that the nodes still have.
   */
  #feed(closed: AbortSignal, nodes: readonly NodeAddress[]): Response {
    if (this.#feeds.size >= httpLimits.feedsMax)
      return errorResponse(503, "too many web UI tabs are open");
    let end = (): void => undefined;
    let timer: ReturnType<typeof setInterval> | undefined;
    let observer: ClusterObserver | undefined;
    const stop = (): void => {
      if (observer === undefined) return;
      clearInterval(timer);
      observer.close();
      observer = undefined;
      this.#feeds.delete(end);
    };
    closed.addEventListener("abort", stop);
    const lines = new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          end = () => {
            stop();
            controller.close();
          };
          this.#feeds.add(end);
          let faults: readonly Faults[] = [];
          let sentFaultsAt = Number.NEGATIVE_INFINITY;
          const onMessage = (message: FeedMessage): void => {
            // If the response contains the maximum number of events, the node has more waiting, so
            // poll again immediately.
            if (message.activity?.events.length === activityLimits.eventsMax) setTimeout(ask);
            const faultsAt = faults.at(-1)?.at ?? sentFaultsAt;
            const line: FeedLine = faultsAt === sentFaultsAt ? message : { ...message, faults };
            sentFaultsAt = faultsAt;
            if (observer !== undefined) controller.enqueue(encodeUtf8(`${JSON.stringify(line)}\n`));
          };
          observer = this.#observe(nodes, { followsMembers: true, wantsEvents: true, onMessage });
          const hasSpace = (): boolean => (controller.desiredSize ?? 0) > 0;
          const ask = (): void => {
            if (hasSpace()) void observer?.observe();
          };
          const poll = async (): Promise<void> => {
            if (hasSpace()) faults = (await this.#options.readFaults?.()) ?? [];
            ask();
          };
          timer = setInterval(poll, httpLimits.feedMs);
          void poll();
        },
        cancel: stop,
      },
      new ByteLengthQueuingStrategy({ highWaterMark: httpLimits.feedWaitingBytesMax }),
    );
    return new Response(lines, { headers: feedHeaders });
  }

  async #execute(
    request: Request,
    role: HttpRole | null,
    query: URLSearchParams,
  ): Promise<Response> {
    const body = new Uint8Array(await request.arrayBuffer());
    const isBatch = query.has("batch");
    const operations = isBatch ? readsSchema.decode(body) : [operationSchema.decode(body)];
    if (operations === null || !operations.every((operation) => operation !== null))
      return errorResponse(400, `the body is not ${isBatch ? "a batch" : "an operation"}`);
    const hasWrite = !operations.every(isReadOperation);
    if (hasWrite && isBatch) return errorResponse(400, "a batch can contain only reads");
    if (hasWrite && !includesRole(role, "client"))
      return errorResponse(403, "a reader cannot write");
    if (operations.some(needsOperator) && role !== "operator")
      return errorResponse(403, "only an operator key may manage named keys");
    const timeout = query.get("timeout") ?? `${httpLimits.requestMs}`;
    if (!/^[1-9]\d*$/.test(timeout))
      return errorResponse(400, "the timeout must be a positive number of milliseconds");
    const { replies, failure } = await this.#sendAll(operations, {
      consistency: query.has("stale") ? "stale" : "linearizable",
      timeoutMs: Math.min(Number(timeout), httpLimits.requestMs),
    });
    if (replies.length > 0 || failure === null) {
      // The timestamps of keys are only included on request, because clients written for an earlier
      // release cannot decode them.
      const shown = query.has("times") ? replies : replies.map(replyWithoutTimes);
      const encoded = isBatch ? repliesSchema.encode(shown) : replySchema.encode(shown[0]!);
      return new Response(encoded, { headers: binary });
    }
    const { applied, reason, kind: code } = failure;
    const effect = applied === "no" ? "nothing was changed" : "the outcome is unknown";
    return Response.json({ error: `${effect}: ${reason}`, code, applied }, { status: 503 });
  }

  /** Returns the replies up to the first failure. It stops early once they are large or late. */
  async #sendAll(
    operations: readonly Operation[],
    how: { readonly consistency: "stale" | "linearizable"; readonly timeoutMs: number },
  ): Promise<{ readonly replies: readonly Reply[]; readonly failure: Failed["failure"] | null }> {
    const { consistency, timeoutMs } = how;
    const { cluster } = await this.#connection;
    const send = (operation: Operation) => cluster.send({ operation, consistency }, timeoutMs);
    const deadline = performance.now() + timeoutMs;
    const replies: Reply[] = [];
    let bytes = 0;
    while (replies.length < operations.length && bytes < readBatchLimits.bytesMax) {
      const next = operations.slice(
        replies.length,
        replies.length + readBatchLimits.concurrentReadsMax,
      );
      for (const outcome of await Promise.all(next.map(send))) {
        if (outcome.kind !== "committed") return { replies, failure: outcome.failure };
        replies.push(outcome.reply);
        if (replies.length < operations.length) bytes += replySchema.encode(outcome.reply).length;
      }
      if (performance.now() >= deadline) break;
    }
    return { replies, failure: null };
  }

  async #control(request: Request): Promise<Response> {
    const action = parseControlAction(await request.json().catch(() => null));
    if (action === null) return errorResponse(400, "the body is not an action");
    try {
      await this.#options.control(action, await this.#knownMembers());
      return Response.json({ ok: true });
    } catch (error) {
      if (!(error instanceof OperatorError)) throw error;
      return errorResponse(409, `${error.details.message}: ${error.details.reason}`);
    }
  }
}

export const neededRoles: ReadonlyMap<string, "none" | "none-on-loopback" | "reader" | "operator"> =
  new Map([
    ["GET /", "none"],
    ["GET /livez", "none"],
    ["GET /readyz", "none"],
    ["GET /metrics", "none-on-loopback"],
    ["GET /status", "none-on-loopback"],
    // This route needs no role, because the nodes authenticate the WebSocket client themselves.
    ["GET /client", "none"],
    ["GET /session", "reader"],
    ["GET /feed", "reader"],
    // A write also requires at least the client role. `#execute` checks for that role.
    ["POST /request", "reader"],
    ["POST /control", "operator"],
  ]);

/**
 * Response headers for the web UI. The headers prevent the UI from loading anything from other
 * hosts and from being embedded in another page.
 */
const pageHeaders = {
  "content-type": "text/html; charset=utf-8",
  "content-security-policy":
    "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; img-src data:; connect-src 'self'; frame-ancestors 'none'",
  "referrer-policy": "no-referrer",
  "cache-control": "no-cache",
};

const feedHeaders = {
  "content-type": "application/x-ndjson",
  "cache-control": "no-store",
  ...unbufferedHeaders,
};

/**
 * Returns the error message for a request without a valid key.
 *
 * Ordinary HTTP requests cannot use a named key (a credential with limited rights). The server
 * executes such requests with the server's own key, so the named key's limits would not apply. A
 * client with a named key must use the WebSocket, where the nodes check the client's key.
 */
function explainMissingKey(route: string, role: HttpRole, headers: Headers): string {
  const isNamed = authorizationsOf(headers).some((value) => /^Bearer +(named|child):/i.test(value));
  const needs = `${route} needs a key: Authorization: Bearer ${role}:…`;
  return isNamed ? `${needs}; a named key works only through the WebSocket, GET /client` : needs;
}

const isBusy = ({ pendingRequests, pendingWebSockets }: Server<RelayedClient>): boolean =>
  pendingRequests + pendingWebSockets > 0;

const binary = { "content-type": "application/octet-stream" };

const errorResponse = (
  status: number,
  error: string,
  headers: Record<string, string> = {},
): Response => Response.json({ error: toSafeMessage(error) }, { status, headers });

/** The server's own node comes first in `nodes`, so that a script can find it there. */
function statusJson(messages: readonly FeedMessage[], ownNode: NodeAddress | null): object {
  const ownAddress = ownNode === null ? null : formatAddress(ownNode.address);
  const rankOf = ({ address }: FeedMessage): number => (address === ownAddress ? 0 : 1);
  const nodes = messages
    .toSorted((a, b) => rankOf(a) - rankOf(b))
    .map((message) => {
      const { node, address, error } = message;
      const { matches = new Map(), ...fields } = statusOf(message) ?? {};
      return { id: node, address, error, ...fields, matches: Object.fromEntries(matches) };
    });
  return { ...diagnoseCluster(messages), nodes };
}

/**
 * Path of the web UI's HTML file, which scripts/build/pages.ts builds from the page/ folder. The
 * standalone executable embeds the file. A gateway that runs from source reads the file from dist/.
 */
const pageFile = join(
  import.meta.dir,
  Bun.isStandaloneExecutable ? "page.html" : "../../dist/page.html",
);

function readPage(): string {
  try {
    return readFileSync(pageFile, "utf8");
  } catch {
    return "<!doctype html><title>rusty-boat</title>The web UI has not been built: run <code>bun run build</code>.";
  }
}
