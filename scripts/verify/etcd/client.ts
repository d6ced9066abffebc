/**
 * A client that sends etcd API requests over gRPC or as JSON over HTTP. Messages have the same form
 * on both transports: bytes are base64, 64-bit integers are strings, and fields with default values
 * are omitted.
 */
import { createRequire } from "node:module";
import { dirname } from "node:path";
import {
  type Client,
  type ClientDuplexStream,
  credentials,
  loadPackageDefinition,
  Metadata,
  type ServiceClientConstructor,
  type ServiceError,
} from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import type { EtcdRequest, Fields, Method } from "./requests.ts";

export type EtcdResponse =
  | { readonly kind: "response"; readonly fields: Fields }
  | { readonly kind: "error"; readonly code: number; readonly message: string };

// Raise the recursion limit in the loader's copy of protobufjs. By default, it rejects transactions
// that are nested only half as deep as etcd allows.
const protobuf = createRequire(Bun.resolveSync("@grpc/proto-loader", import.meta.dir))(
  "protobufjs",
);
protobuf.util.recursionLimit = protobuf.Reader.recursionLimit = 1000;

const protoFile = Bun.resolveSync("etcd3/proto/rpc.proto", import.meta.dir);
const definition = loadPackageDefinition(
  loadSync(protoFile, {
    ...{ keepCase: true, longs: String, enums: Number, bytes: String },
    includeDirs: [dirname(protoFile)],
  }),
);
const services = definition["etcdserverpb"] as unknown as Record<
  "KV" | "Lease" | "Watch",
  ServiceClientConstructor
>;

const paths: Record<Method, string> = {
  Range: "kv/range",
  Put: "kv/put",
  DeleteRange: "kv/deleterange",
  Txn: "kv/txn",
  Compact: "kv/compaction",
  LeaseGrant: "lease/grant",
  LeaseRevoke: "lease/revoke",
  LeaseTimeToLive: "lease/timetolive",
  LeaseLeases: "lease/leases",
  LeaseKeepAlive: "lease/keepalive",
};

type Unary = (
  request: Fields,
  done: (error: ServiceError | null, response: Fields) => void,
) => void;

export class EtcdClient {
  readonly #address: string;
  readonly #kv: Client;
  readonly #lease: Client;
  readonly #watch: Client;

  constructor(address: string) {
    this.#address = address;
    const { KV, Lease, Watch } = services;
    const insecure = credentials.createInsecure();
    // Accept responses of any size, as etcd's own client does.
    const options = { "grpc.max_receive_message_length": -1 };
    this.#kv = new KV(address, insecure, options);
    this.#lease = new Lease(address, insecure, options);
    this.#watch = new Watch(address, insecure, options);
  }

  close(): void {
    for (const client of [this.#kv, this.#lease, this.#watch]) client.close();
  }

  watch({ requiresLeader = false } = {}): ClientDuplexStream<Fields, Fields> {
    const metadata = new Metadata();
    if (requiresLeader) metadata.set("hasleader", "true");
    const service = this.#watch as unknown as {
      Watch: (metadata: Metadata) => ClientDuplexStream<Fields, Fields>;
    };
    return service.Watch(metadata);
  }

  send(request: EtcdRequest): Promise<EtcdResponse> {
    return request.method === "LeaseKeepAlive" ? this.#keepAlive(request) : this.#unary(request);
  }

  #unary({ method, fields }: EtcdRequest): Promise<EtcdResponse> {
    const service = method.startsWith("Lease") ? this.#lease : this.#kv;
    const call = (service as unknown as Record<Method, Unary>)[method];
    return new Promise((resolve) => {
      call.call(service, fields, (error, response) =>
        resolve(error === null ? { kind: "response", fields: response } : errorOf(error)),
      );
    });
  }

  /** Opens a keep-alive stream, sends one request, and closes the stream after the response. */
  #keepAlive({ fields }: EtcdRequest): Promise<EtcdResponse> {
    const service = this.#lease as unknown as {
      LeaseKeepAlive: () => ClientDuplexStream<Fields, Fields>;
    };
    return new Promise((resolve) => {
      const stream = service.LeaseKeepAlive();
      stream.on("data", (response: Fields) => {
        resolve({ kind: "response", fields: response });
        stream.end();
      });
      stream.on("error", (error: ServiceError) => resolve(errorOf(error)));
      stream.write(fields);
    });
  }

  async sendJson({ method, fields }: EtcdRequest): Promise<EtcdResponse> {
    const response = await fetch(`http://${this.#address}/v3/${paths[method]}`, {
      method: "POST",
      body: JSON.stringify(fields),
    });
    const body = (await response.json()) as Fields;
    if (response.ok) {
      const result = method === "LeaseKeepAlive" ? (body["result"] as Fields) : body;
      return { kind: "response", fields: result };
    }
    return { kind: "error", code: Number(body["code"]), message: String(body["message"]) };
  }
}

const errorOf = ({ code, details }: ServiceError): EtcdResponse => ({
  kind: "error",
  code,
  message: details,
});
