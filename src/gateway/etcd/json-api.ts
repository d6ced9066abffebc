/** Serves the etcd API as JSON over HTTP/1.1, along with `GET /version`. */

import type { IncomingMessage, ServerResponse } from "node:http";
import { type EtcdSite, isEtcdRequestPermitted, unbufferedHeaders } from "../access.ts";
import { challenge } from "../key-header.ts";
import { type Callers, commonNameOf } from "./auth/callers.ts";
import {
  type CallStart,
  checkDeadline,
  hasManyRequests,
  noDeadline,
  OpenCall,
  type OpenCalls,
  parseDeadline,
} from "./calls.ts";
import { type EtcdError, grpcCodes, toEtcdError } from "./errors.ts";
import { checkMessageLength } from "./grpc/grpc.ts";
import { JsonValueReader } from "./json-values.ts";
import { etcdClusterVersion, etcdVersion } from "./maintenance.ts";
import { serveProbe } from "./probes.ts";
import { Call, type EtcdServices, methodsByJsonPath } from "./services.ts";
import type { ResponseWriter } from "./watches/watches.ts";

type JsonServerOptions = {
  readonly services: EtcdServices;
  readonly callers: Pick<Callers, "servicesOf">;
  readonly calls: OpenCalls;
  readonly scheme: "http" | "https";
  readonly site: EtcdSite;
};

export async function serveJson(
  request: IncomingMessage,
  response: ServerResponse,
  { services, callers, calls, scheme, site }: JsonServerOptions,
): Promise<void> {
  const [pathname = ""] = (request.url ?? "/").split("?");
  const { host = null, origin = null } = request.headers;
  if (!isEtcdRequestPermitted({ host, origin }, site)) {
    const message =
      "the request is from another site, or for a name that --etcd-host does not list";
    return reply(response, 403, { code: 7, message });
  }
  if (pathname === "/version") {
    const storage = etcdClusterVersion;
    return reply(response, 200, { etcdserver: etcdVersion, etcdcluster: storage, storage });
  }
  if (serveProbe(request, response, { services, counters: calls.counters })) return;
  const method = methodsByJsonPath.get(
    pathname.replace(/^\/v3(alpha|beta)?\/(kv(?=\/lease\/)\/)?/, "/v3/"),
  );
  if (method === undefined) return reply(response, 404, { code: 5, message: "Not Found" });
  const { "grpc-timeout": timeout, "grpc-metadata-hasleader": hasLeader } = request.headers;
  const deadline = timeout === undefined ? noDeadline : parseDeadline(`${timeout}`);
  if (deadline === null)
    return reply(response, 400, { code: 3, message: `invalid grpc-timeout: ${timeout}` });
  const call = new Call({ url: `${scheme}://${host ?? ""}`, requiresLeader: hasLeader === "true" });
  const writer = new JsonWriter(response, calls, { method, call, deadline });
  calls.add(writer);
  response.on("close", () => writer.hasEnded || calls.cancel(writer));
  try {
    const token = request.headers["grpc-metadata-token"] ?? request.headers.authorization;
    const commonName = commonNameOf(request.socket);
    await readRequests(request, callers.servicesOf(token?.toString() ?? null, commonName), writer);
  } catch (error) {
    writer.fail(error as Error);
  }
}

/**
 * Reads JSON requests from the HTTP body and passes them to the etcd method being called. Watch and
 * LeaseKeepAlive accept any number of requests and handle each request on arrival. Other methods
 * use only the first request, as in etcd.
 */
async function readRequests(
  body: AsyncIterable<Uint8Array>,
  services: EtcdServices,
  writer: JsonWriter,
): Promise<void> {
  const { method, call } = writer;
  const { receive, finish } = method.open(services, call, writer);
  const values = new JsonValueReader();
  const isReading = (): boolean =>
    !writer.hasEnded && (writer.requests === "none" || hasManyRequests(method));
  const receiveAll = (all: Iterable<unknown>): void => {
    for (const json of all) {
      if (writer.requests === "none") checkDeadline(writer);
      const message = method.request.messageFromJson(json);
      // etcd forwards JSON requests to its gRPC server, so the gRPC size limit applies here too.
      if (values.lastBytes > 1 << 20) checkMessageLength(method.request.encode(message).length);
      writer.requests = "some";
      receive(message);
      if (!isReading()) return;
    }
  };
  for await (const chunk of body) {
    try {
      if (isReading()) receiveAll(values.read(chunk));
    } catch (error) {
      // Keep reading the rest of the body. Otherwise a client that is still sending would never
      // receive the error.
      writer.fail(error as Error);
    }
  }
  if (isReading()) receiveAll(values.finish());
  if (isReading() && writer.requests === "none") receiveAll([{}]);
  if (writer.hasEnded) return;
  writer.requests = "all";
  finish();
}

function reply(response: ServerResponse, status: number, json: unknown): void {
  response.writeHead(status, { "content-type": "application/json" });
  response.end(JSON.stringify(json));
}

const jsonHeaders = { "content-type": "application/json" };
const streamHeaders = { ...jsonHeaders, ...unbufferedHeaders };

/** Writes a call's responses as JSON. Streaming methods send one object per line. */
class JsonWriter extends OpenCall implements ResponseWriter<unknown> {
  readonly #response: ServerResponse;

  constructor(response: ServerResponse, calls: OpenCalls, start: CallStart) {
    super(calls, start);
    this.#response = response;
  }

  async send(message: unknown): Promise<void> {
    if (this.hasEnded || this.#response.destroyed) return;
    const json = this.method.response.messageToJson(message);
    if (!this.#write(200, this.method.hasManyResponses ? { result: json } : json))
      await this.#drained();
  }

  /**
   * Streams the pieces as a single JSON object. If consecutive pieces contain the same repeated
   * field, their arrays are concatenated.
   */
  async sendInPieces(_: number, pieces: Iterable<Uint8Array>): Promise<void> {
    const { response } = this.method;
    let last = { name: "", end: "" };
    for (const piece of pieces) {
      if (this.hasEnded || this.#response.destroyed) return;
      let text = "";
      for (const [name, value] of Object.entries(
        response.messageToJson(response.decode(piece)) as object,
      )) {
        const end = Array.isArray(value) ? "]" : "";
        const json = JSON.stringify(value).slice(0, end === "" ? undefined : -1);
        if (name === last.name) text += `,${json.slice(1)}`;
        else text += `${last.name === "" ? "{" : `${last.end},`}"${name}":${json}`;
        last = { name, end };
      }
      if (!this.#response.headersSent)
        this.#response.writeHead(200, { "content-type": "application/json" });
      await (this.#response.write(text) ? new Promise(setImmediate) : this.#drained());
    }
    if (!this.hasEnded) this.#response.write(`${last.end}}`);
  }

  #drained(): Promise<void> {
    return new Promise((resolve) => {
      const resume = (): void => {
        this.#response.off("drain", resume).off("close", resume);
        resolve();
      };
      this.#response.on("drain", resume).on("close", resume);
    });
  }

  fail(error: Error): void {
    this.calls.abort(this, toEtcdError(error));
  }

  protected sendStatus(error: EtcdError | null): void {
    if (this.hasEnded) return;
    this.hasEnded = true;
    if (error !== null) {
      const { code: name, message } = error;
      const { code, http } = grpcCodes[name];
      const isLine = this.method.hasManyResponses;
      const details = { grpc_code: code, http_code: http, message };
      this.#write(http, isLine ? { error: details } : { error: message, code, message });
    }
    this.#response.end();
  }

  #write(status: number, json: unknown): boolean {
    if (!this.#response.headersSent) {
      const headers = this.method.hasManyResponses ? streamHeaders : jsonHeaders;
      this.#response.writeHead(status, status === 401 ? { ...headers, ...challenge } : headers);
    }
    const end = this.method.hasManyResponses ? "\n" : "";
    return this.#response.write(`${JSON.stringify(json)}${end}`);
  }
}
