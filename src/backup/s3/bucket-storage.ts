/** Stores backup files as S3 objects. */
import { emptyBytes, encodeUtf8 } from "../../base/bytes.ts";
import { errorCode } from "../../base/error.ts";
import { applicationGarbage } from "../../platform/application-garbage.ts";
import {
  type Attempts,
  type Chunks,
  collectFiles,
  type FileCollector,
  type LookUp,
  type Storage,
  type StoredFile,
} from "../storage.ts";
import { findBucket } from "./bucket.ts";
import { Credentials } from "./credentials.ts";
import { freeWholeBuffer, GrowingBuffer } from "./growing-buffer.ts";
import {
  BucketRequests,
  elementIn,
  errorIn,
  type S3Limits,
  type S3Response,
  s3Limits,
} from "./requests.ts";
import type { Variables } from "./settings.ts";

/**
 * Timeout for aborting a failed multipart upload. After that, cleanup is left to the bucket's
 * lifecycle rule.
 */
const abortMs = 2000;

/** A range is passed on in copies of this size, so that its large buffer can be freed at once. */
const sliceBytes = 512 << 10;

const pageFilesMax = 1000;
const batchFiles = 100;
const garbageBytesPerFile = 4000;
/** A look-up lists twice as many files as it wants, plus this many, to see other writers' files. */
const nearbyFiles = 16;

/** The storage classes that do not serve reads. `GLACIER_IR` and Google's `ARCHIVE` do. */
const archiveClasses = ["GLACIER", "DEEP_ARCHIVE"];

type ListingPage = {
  readonly batches: Iterable<readonly StoredFile[]>;
  readonly next: string | null;
};

const ignore = (): void => undefined;

export class BucketStorage implements Storage {
  readonly #location: string;
  readonly #variables: Variables;
  readonly #limits: S3Limits;
  #opened: BucketRequests | null = null;

  constructor(location: string, variables: Variables, limits: Partial<S3Limits> = {}) {
    this.#location = location;
    this.#variables = variables;
    this.#limits = { ...s3Limits, ...limits };
  }

  /**
   * The S3 client. It is created lazily, so that invalid environment variables surface as an error
   * of the first request.
   */
  get #requests(): BucketRequests {
    this.#opened ??= new BucketRequests(
      findBucket(this.#location, this.#variables),
      new Credentials(this.#variables),
      this.#limits,
    );
    return this.#opened;
  }

  async prepare(): Promise<void> {}

  async list(
    attempts: Attempts,
    collector: FileCollector = collectFiles(() => true),
  ): Promise<readonly StoredFile[]> {
    for await (const { batches } of this.#pages({}, attempts))
      for (const files of batches) await collector.add(files);
    return collector.finish();
  }

  async lookUp(names: readonly string[], attempts: Attempts): Promise<LookUp> {
    const range = {
      "start-after": `${this.#requests.bucket.prefix}${names[0]!.slice(0, -1)}`,
      "max-keys": `${Math.min(pageFilesMax, 2 * names.length + nearbyFiles)}`,
    };
    // A server may send empty pages before the first name.
    for await (const { batches, next } of this.#pages(range, attempts)) {
      const files = [...batches].flat();
      const last = files.at(-1)?.name ?? "";
      const checked = names.filter((name) => next === null || name <= last).length;
      if (checked > 0) return { checked, files };
    }
    throw new TypeError("the last page covers all names");
  }

  async *#pages(range: Record<string, string>, attempts: Attempts): AsyncGenerator<ListingPage> {
    const first = { "list-type": "2", delimiter: "/", prefix: this.#requests.bucket.prefix };
    for (let query: Record<string, string> = { ...first, ...range }; ;) {
      const page = await this.#requests.send({ method: "GET", query }, attempts, parseListing);
      yield page;
      if (page.next === null) return;
      query = { ...first, "continuation-token": page.next };
    }
  }

  /** Reads the file with range requests, so that a retry only has to fetch one range again. */
  async *read({ name, bytes }: StoredFile, attempts: Attempts): AsyncGenerator<Uint8Array> {
    const { partBytes } = this.#limits;
    for (let at = 0; at < bytes; at += partBytes) {
      const end = Math.min(bytes, at + partBytes);
      const headers = { range: `bytes=${at}-${end - 1}` };
      const request = { method: "GET", name, headers } as const;
      const range = await this.#requests.send(request, attempts, (response) => {
        // A server may ignore the Range header and send the whole object.
        const part = response.status === 206 ? response.body : response.body.subarray(at, end);
        if (part.length === end - at) return part;
        throw new Error(`the response has ${part.length} of ${end - at} bytes`);
      });
      try {
        for (let from = 0; from < range.length; from += sliceBytes)
          yield Buffer.from(range.subarray(from, from + sliceBytes));
      } finally {
        freeWholeBuffer(range);
      }
    }
  }

  async write(name: string, blocks: Chunks, attempts: Attempts): Promise<void> {
    const { partBytes } = this.#limits;
    const buffer = new GrowingBuffer(partBytes);
    const parts = equalParts(blocks, partBytes, buffer);
    // Close the source of the blocks even if the upload fails halfway.
    await this.#upload(name, parts, attempts).finally(() => parts.return(undefined));
    // After a failure, a socket may still be reading the buffer, so it is not freed in that case.
    freeWholeBuffer(buffer.bytes);
  }

  async #upload(
    name: string,
    parts: AsyncIterator<Uint8Array, undefined>,
    attempts: Attempts,
  ): Promise<void> {
    const { partBytes } = this.#limits;
    const first = (await parts.next()).value ?? emptyBytes;
    if (first.length < partBytes) {
      await this.#requests.send({ method: "PUT", name, body: first }, attempts, etagOf);
      return;
    }
    const start = { method: "POST", name, query: { uploads: "" } } as const;
    const uploadId = await this.#requests.send(start, attempts, parseUploadId);
    try {
      const etags: string[] = [];
      for (let body: Uint8Array | undefined = first; body; body = (await parts.next()).value) {
        const query = { partNumber: `${etags.length + 1}`, uploadId };
        etags.push(
          await this.#requests.send({ method: "PUT", name, query, body }, attempts, etagOf),
        );
      }
      await this.#complete({ name, uploadId, etags }, attempts);
    } catch (error) {
      const abort = { method: "DELETE", name, query: { uploadId } } as const;
      await this.#requests
        .send(abort, { signal: AbortSignal.timeout(abortMs) }, ignore)
        .catch(ignore);
      throw error;
    }
  }

  async #complete(
    upload: { readonly name: string; readonly uploadId: string; readonly etags: readonly string[] },
    attempts: Attempts,
  ): Promise<void> {
    const { name, uploadId, etags } = upload;
    const parts = etags.map(
      (etag, at) => `<Part><PartNumber>${at + 1}</PartNumber><ETag>${etag}</ETag></Part>`,
    );
    const body = encodeUtf8(`<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`);
    const headers = { "content-type": "application/xml" };
    const request = { method: "POST", name, query: { uploadId }, headers, body } as const;
    await this.#requests.send(request, attempts, (response) => {
      // S3 sends status 200 before it knows the outcome, and the body can end before the result.
      if (!response.body.includes("<CompleteMultipartUploadResult")) throw errorIn(response);
    });
  }

  async remove(name: string, attempts: Attempts): Promise<void> {
    await this.#requests.send({ method: "DELETE", name }, attempts, ignore).catch((error) => {
      // Unlike AWS, some servers return an error if the object has already been deleted.
      if (errorCode(error) !== "NoSuchKey") throw error;
    });
  }
}

/**
 * Regroups the blocks into parts of exactly `partBytes`, except for the last part. Some servers
 * require equal part sizes. All parts share the buffer `part`, so a part is valid only until the next one
 * is requested.
 */
async function* equalParts(
  blocks: Chunks,
  partBytes: number,
  part: GrowingBuffer,
): AsyncGenerator<Uint8Array, undefined> {
  for await (const block of blocks) {
    for (let at = 0; at < block.length;) {
      const piece = block.subarray(at, at + partBytes - part.length);
      part.append(piece);
      at += piece.length;
      if (part.length < partBytes) break;
      yield part.bytes;
      part.length = 0;
    }
  }
  if (part.length > 0) yield part.bytes;
}

/**
 * Parses one page of an object listing. Throws if the response is truncated or is a proxy's error
 * page. Without this check, such a response could be mistaken for the listing of an empty bucket.
 */
function parseListing({ body }: S3Response): ListingPage {
  const element = (name: string): string | null => {
    const start = body.indexOf(`<${name}>`);
    const end = body.indexOf(`</${name}>`) + `</${name}>`.length;
    return start < 0 ? null : elementIn(body.toString("utf8", start, end), name);
  };
  const isTruncated = element("IsTruncated") === "true";
  const next = isTruncated ? element("NextContinuationToken") : null;
  if (!body.includes("</ListBucketResult>") || (isTruncated && !next))
    throw new Error("the response is not a complete S3 listing");
  return { batches: parseObjects(body), next };
}

/**
 * Parses a page's objects a few at a time, and then frees the page. A whole parsed page would
 * survive garbage collections, which makes the runtime enlarge its heap.
 */
function* parseObjects(body: Buffer): Generator<readonly StoredFile[]> {
  const files: StoredFile[] = [];
  for (let end = 0; ;) {
    const start = body.indexOf("<Contents>", end);
    end = start < 0 ? -1 : body.indexOf("</Contents>", start);
    if (end < 0) break;
    const item = body.toString("utf8", start, end);
    const name = (elementIn(item, "Key") ?? "").split("/").at(-1)!;
    const file = { name, bytes: Number(elementIn(item, "Size")) };
    const isArchived = archiveClasses.includes(elementIn(item, "StorageClass") ?? "");
    if (files.push(isArchived ? { ...file, isArchived } : file) < batchFiles) continue;
    yield files.splice(0);
    applicationGarbage.onWork(garbageBytesPerFile * batchFiles);
  }
  freeWholeBuffer(body);
  yield files;
}

function parseUploadId({ body }: S3Response): string {
  const id = elementIn(body.toString(), "UploadId");
  if (id === null) throw new Error("the response has no UploadId");
  return id;
}

/** S3 confirms every upload with an ETag. A response without one comes from something else. */
function etagOf({ headers }: S3Response): string {
  const etag = headers.get("etag");
  if (etag === null) throw new Error("the response has no ETag");
  return etag;
}
