/** A minimal S3 server that lists 600,000 objects cheaply, and counts its requests. */
export type Bucket = Disposable & {
  readonly variables: Readonly<Record<string, string>>;
  readonly counts: { list: number; other: number };
};

export function startBucket(
  objects: Map<string, Uint8Array>,
  uploadBytesPerSecond: number = Number.POSITIVE_INFINITY,
): Bucket {
  const names = [...objects.keys()].sort();
  const counts = { list: 0, other: 0 };
  const uploads = new Map<string, Uint8Array[]>();

  function indexAfter(name: string): number {
    let low = 0;
    for (let high = names.length; low < high;) {
      const middle = (low + high) >>> 1;
      if (names[middle]! <= name) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  function list(query: URLSearchParams): string {
    const start = indexAfter(query.get("continuation-token") ?? query.get("start-after") ?? "");
    const page = names.slice(start, start + Number(query.get("max-keys") ?? 1000));
    const details = `<LastModified>2026-01-01T00:00:00.000Z</LastModified><ETag>"${"0".repeat(32)}"</ETag><StorageClass>STANDARD</StorageClass>`;
    const items = page.map(
      (name) =>
        `<Contents><Key>${name}</Key>${details}<Size>${objects.get(name)!.length}</Size></Contents>`,
    );
    const next = `<IsTruncated>${start + page.length < names.length}</IsTruncated><NextContinuationToken>${page.at(-1)}</NextContinuationToken>`;
    return `<ListBucketResult>${next}${items.join("")}</ListBucketResult>`;
  }

  async function upload(name: string, query: URLSearchParams, body: Uint8Array): Promise<Response> {
    await Bun.sleep((1000 * body.length) / uploadBytesPerSecond);
    if (query.has("uploads")) {
      uploads.set(name, []);
      return new Response("<UploadId>1</UploadId>");
    }
    if (query.has("partNumber")) {
      uploads.get(name)![Number(query.get("partNumber")) - 1] = body;
      return new Response(null, { headers: { etag: '"1"' } });
    }
    if (!objects.has(name)) names.splice(indexAfter(name), 0, name);
    objects.set(name, Buffer.concat(uploads.get(name) ?? [body]));
    return new Response(uploads.delete(name) ? "<CompleteMultipartUploadResult/>" : null, {
      headers: { etag: '"1"' },
    });
  }

  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request) {
      const { pathname, searchParams } = new URL(request.url);
      const name = pathname.split("/")[2] ?? "";
      counts[name === "" ? "list" : "other"] += 1;
      if (name === "") return new Response(list(searchParams));
      if (request.method === "PUT" || request.method === "POST")
        return upload(name, searchParams, await request.bytes());
      const object = objects.get(name);
      if (object === undefined) return new Response("<Code>NoSuchKey</Code>", { status: 404 });
      if (request.method === "GET") return new Response(new Uint8Array(object));
      objects.delete(name);
      names.splice(indexAfter(name) - 1, 1);
      return new Response();
    },
  });
  return {
    variables: {
      S3_ENDPOINT: server.url.origin,
      S3_ACCESS_KEY_ID: "id",
      S3_SECRET_ACCESS_KEY: "key",
    },
    counts,
    [Symbol.dispose]: () => void server.stop(true),
  };
}
