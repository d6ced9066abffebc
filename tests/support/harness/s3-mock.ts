/**
 * A mock S3 server, on loopback by default. It implements the behavior that backups depend on:
 * the checksums that Object Lock requires, multipart uploads, paginated listings and range
 * requests. `state` turns on the behaviors that the providers document.
 */
import { createHash } from "node:crypto";

export type Kind = "list" | "get" | "put" | "start" | "part" | "complete" | "abort" | "delete";

/**
 * An injected fault that handles one request. It can call `serve` to perform the request normally
 * and get the normal response.
 */
export type Fault = (serve: () => Response, request: Request) => Response | Promise<Response>;

export const s3Error = (status: number, code: string, headers = {}): Response =>
  new Response(`<Error><Code>${code}</Code><Message>mocked</Message></Error>`, { status, headers });

export const silence = (): Promise<Response> => new Promise(() => {});

const escaped = (text: string): string => text.replaceAll("&", "&amp;").replaceAll("<", "&#60;");

function kindOf(method: string, key: string, query: URLSearchParams): Kind {
  if (query.has("uploads")) return "start";
  if (query.has("uploadId"))
    return method === "PUT" ? "part" : method === "POST" ? "complete" : "abort";
  return key === "" ? "list" : (method.toLowerCase() as Kind);
}

export function startS3({ pageKeys = 1000, hostname = "127.0.0.1", port = 0 } = {}) {
  const objects = new Map<string, Buffer>();
  const uploads = new Map<string, Buffer[]>();
  /**
   * A queue of faults for each kind of request. Each request consumes the first fault in its queue.
   */
  const faults: Partial<Record<Kind, Fault[]>> = {};
  const requests: { kind: Kind; headers: Headers; bytes: number }[] = [];
  const state = {
    isDown: false,
    /** Forbids overwriting and deleting objects, as a bucket lock of R2 does. */
    isLocked: false,
    /** If set, requests must be signed for this region, as with MinIO. */
    region: null as string | null,
  };
  /** The keys of the objects that are in the storage class GLACIER. */
  const archived = new Set<string>();

  function list(query: URLSearchParams): Response {
    const [prefix, after] = [
      query.get("prefix") ?? "",
      query.get("continuation-token") ?? query.get("start-after") ?? "",
    ];
    const keys = [...objects.keys()]
      .filter((key) => key.startsWith(prefix) && !key.includes("/", prefix.length) && key > after)
      .sort();
    const page = keys.slice(0, Math.min(pageKeys, Number(query.get("max-keys") ?? pageKeys)));
    const items = page.map(
      (key) =>
        `<Contents><Key>${escaped(key)}</Key><Size>${objects.get(key)!.length}</Size><StorageClass>${archived.has(key) ? "GLACIER" : "STANDARD"}</StorageClass></Contents>`,
    );
    const more = keys.length > page.length;
    const next = more
      ? `<NextContinuationToken>${escaped(page.at(-1)!)}</NextContinuationToken>`
      : "";
    return new Response(
      `<ListBucketResult><IsTruncated>${more}</IsTruncated>${next}${items.join("")}</ListBucketResult>`,
    );
  }

  function serve(kind: Kind, key: string, request: Request, body: Buffer): Response {
    const query = new URL(request.url).searchParams;
    const md5 = createHash("md5").update(body).digest("base64");
    if (request.method === "PUT" && request.headers.get("content-md5") !== md5)
      return s3Error(400, "InvalidRequest");
    const id = query.get("uploadId") ?? `${requests.length}+&`;
    const parts = uploads.get(id);
    if (query.has("uploadId") && parts === undefined) return s3Error(404, "NoSuchUpload");
    if (state.isLocked && objects.has(key) && ["put", "start", "delete"].includes(kind))
      return s3Error(403, "ObjectLockedByBucketPolicy");
    if (kind === "get" && archived.has(key)) return s3Error(403, "InvalidObjectState");
    switch (kind) {
      case "list":
        return list(query);
      case "get": {
        const object = objects.get(key);
        if (object === undefined) return s3Error(404, "NoSuchKey");
        const [from, to] = request.headers.get("range")!.match(/\d+/g)!.map(Number);
        return new Response(new Uint8Array(object.subarray(from, to! + 1)), { status: 206 });
      }
      case "put":
        objects.set(key, body);
        return new Response(null, { headers: { etag: `"${md5}"` } });
      case "start":
        uploads.set(id, []);
        return new Response(`<Result><UploadId>${escaped(id)}</UploadId></Result>`);
      case "part":
        parts![Number(query.get("partNumber")) - 1] = body;
        return new Response(null, { headers: { etag: `"${query.get("partNumber")}"` } });
      case "complete": {
        const named = [...body.toString().matchAll(/<PartNumber>(\d+)<\/PartNumber><ETag>"\1"/g)];
        objects.set(key, Buffer.concat(named.map(([, number]) => parts![Number(number) - 1]!)));
        uploads.delete(id);
        return new Response("<CompleteMultipartUploadResult></CompleteMultipartUploadResult>");
      }
      default:
        if (kind === "abort") uploads.delete(id);
        else objects.delete(key);
        return new Response(null, { status: 204 });
    }
  }

  const server = Bun.serve({
    hostname,
    port,
    async fetch(request) {
      const url = new URL(request.url);
      const key = decodeURIComponent(url.pathname.split("/").slice(2).join("/"));
      const body = Buffer.from(await request.arrayBuffer());
      const kind = kindOf(request.method, key, url.searchParams);
      requests.push({ kind, headers: request.headers, bytes: body.length });
      if (state.isDown) return s3Error(503, "ServiceUnavailable");
      // Old versions protect a backup, so no request may name one.
      if (url.searchParams.has("versionId")) return s3Error(403, "AccessDenied");
      const { region } = state;
      if (region !== null && !request.headers.get("authorization")!.includes(`/${region}/s3/`)) {
        const text = `<Error><Code>AuthorizationHeaderMalformed</Code><Region>${region}</Region></Error>`;
        return new Response(text, { status: 400 });
      }
      const regular = (): Response => serve(kind, key, request, body);
      return faults[kind]?.shift()?.(regular, request) ?? regular();
    },
  });
  const endpoint = `http://127.0.0.1:${server.port}`;
  const variables = { S3_ENDPOINT: endpoint, S3_ACCESS_KEY_ID: "id", S3_SECRET_ACCESS_KEY: "key" };
  const stop = (): void => void server.stop(true);
  return {
    objects,
    archived,
    uploads,
    faults,
    requests,
    state,
    endpoint,
    variables,
    [Symbol.dispose]: stop,
  };
}
