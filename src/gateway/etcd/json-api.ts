/** The same methods as JSON over HTTP/1.1, and what monitors ask: `GET /version` and `GET /health`. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { concat, decodeUtf8 } from "../../base/bytes.ts";
import { errorMessage } from "../../base/error.ts";
import { isOwnHost, isOwnOrigin } from "../access.ts";
import { etcdError, grpcCodes, toEtcdError } from "./errors.ts";
import { etcdClusterVersion, etcdVersion } from "./maintenance.ts";
import { DecodeError } from "./protobuf.ts";
import { Call, type EtcdServices, type Method, methodsByJsonPath } from "./services.ts";
import type { ResponseWriter } from "./watches.ts";

/** The largest request in base64. */
const bodyBytesMax = 3 << 20;

type JsonServerOptions = {
  readonly services: EtcdServices;
  readonly scheme: "http" | "https";
  /** Whether the server listens on loopback. */
  readonly isLocal: boolean;
};

export async function serveJson(
  request: IncomingMessage,
  response: ServerResponse,
  { services, scheme, isLocal }: JsonServerOptions,
): Promise<void> {
  const [pathname = ""] = (request.url ?? "/").split("?");
  if (
    !isOwnHost(request.headers.host ?? null, isLocal) ||
    !isOwnOrigin(new Headers(request.headers as Record<string, string>))
  )
    return reply(response, 403, { code: 7, message: "the request is from another site" });
  if (pathname === "/version") {
    const storage = etcdClusterVersion;
    return reply(response, 200, { etcdserver: etcdVersion, etcdcluster: storage, storage });
  }
  if (pathname === "/health") return replyHealth(response, services);
  const method = methodsByJsonPath.get(
    pathname.replace(/^\/v3(alpha|beta)?\/(kv(?=\/lease\/)\/)?/, "/v3/"),
  );
  if (method === undefined) return reply(response, 404, { code: 5, message: "Not Found" });
  const writer = new JsonWriter(response, method);
  try {
    const chunks: Uint8Array[] = [];
    let bytes = 0;
    for await (const chunk of request) {
      bytes += chunk.length;
      if (bytes > bodyBytesMax) throw etcdError("requestTooLarge");
      chunks.push(chunk);
    }
    const body = decodeUtf8(concat(chunks));
    if (body === null) throw new DecodeError("the request is not in UTF-8");
    const message = method.request.messageFromJson(JSON.parse(body === "" ? "{}" : body));
    const url = `${scheme}://${request.headers.host ?? ""}`;
    const call = new Call({ url, requiresLeader: false });
    response.on("close", () => call.cancel());
    const { receive, finish } = method.open(services, call, writer);
    receive(message);
    finish();
  } catch (error) {
    writer.end(error instanceof SyntaxError ? new DecodeError(error.message) : (error as Error));
  }
}

async function replyHealth(response: ServerResponse, { store }: EtcdServices): Promise<void> {
  const problem = await store.currentRevision().then(
    () => null,
    (error) => errorMessage(error),
  );
  const isHealthy = problem === null;
  reply(response, isHealthy ? 200 : 503, { health: `${isHealthy}`, reason: problem ?? "" });
}

function reply(response: ServerResponse, status: number, json: unknown): void {
  response.writeHead(status, { "content-type": "application/json" });
  response.end(JSON.stringify(json));
}

/** Methods with many responses send one JSON object per line. */
class JsonWriter implements ResponseWriter<unknown> {
  readonly #response: ServerResponse;
  readonly #method: Method;

  constructor(response: ServerResponse, method: Method) {
    this.#response = response;
    this.#method = method;
  }

  async send(message: unknown): Promise<void> {
    if (this.#response.destroyed) return;
    const json = this.#method.response.messageToJson(message);
    if (!this.#write(200, this.#method.hasManyResponses ? { result: json } : json))
      await new Promise<void>((resolve) => {
        const resume = (): void => {
          this.#response.off("drain", resume).off("close", resume);
          resolve();
        };
        this.#response.on("drain", resume).on("close", resume);
      });
  }

  end(error: Error | null): void {
    if (error !== null) {
      const { code: name, message } = toEtcdError(error);
      const { code, http } = grpcCodes[name];
      const isLine = this.#method.hasManyResponses;
      const details = { grpc_code: code, http_code: http, message };
      this.#write(http, isLine ? { error: details } : { error: message, code, message });
    }
    this.#response.end();
  }

  #write(status: number, json: unknown): boolean {
    if (!this.#response.headersSent)
      this.#response.writeHead(status, { "content-type": "application/json" });
    const end = this.#method.hasManyResponses ? "\n" : "";
    return this.#response.write(`${JSON.stringify(json)}${end}`);
  }
}
