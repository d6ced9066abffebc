/**
 * Sends signed, checksummed requests to an S3 bucket and retries a request after a server or
 * network failure. This module uses `aws4fetch` only for signing, because that library's retries do
 * not handle timeouts, truncated responses or credential renewal.
 */
import { createHash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { AwsV4Signer } from "aws4fetch";
import { emptyBytes } from "../../base/bytes.ts";
import { type Attempts, RefusedError } from "../storage.ts";
import { type Bucket, encodeComponent } from "./bucket.ts";
import type { Credentials, Keys } from "./credentials.ts";
import { GrowingBuffer } from "./growing-buffer.ts";

export const s3Limits = {
  partBytes: 8 << 20,
  /** If the server asks for a retry, further attempts follow until the caller's timeout. */
  attemptsMax: 8,
  /**
   * The delay before the first retry. It doubles with each attempt up to `backoffMsMax`, and jitter
   * shortens it by up to half.
   */
  backoffMs: 100,
  backoffMsMax: 5000,
  /** The first attempt times out if no data arrives for this long. */
  silenceMs: 10_000,
  /**
   * The assumed upload rate, used to extend the `silenceMs` timeout by the time needed to send the
   * request body. The assumed rate is halved after each timeout.
   */
  uploadBytesPerSecond: 512 << 10,
  silencesMax: 4,
  /**
   * A body of at least this size is passed to `fetch` as a stream. On Node.js, `fetch` makes three
   * copies of a byte array, and keeps them beyond the request. Deno may drop the
   * `Content-Length` of a stream, which S3 requires.
   */
  streamedBytesMin: process.versions["deno"] === undefined ? 1 << 20 : Number.POSITIVE_INFINITY,
} as const;

export type S3Limits = Record<keyof typeof s3Limits, number>;

export type S3Request = {
  readonly method: "GET" | "HEAD" | "PUT" | "POST" | "DELETE";
  /**
   * The object name, relative to the prefix. If omitted, the request addresses the bucket itself.
   */
  readonly name?: string;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
};

export type S3Response = Pick<Response, "status" | "headers"> & { readonly body: Buffer };

/** The caller's timeout can be infinite, but a dead connection must be given up eventually. */
const timeoutMsMax = 60 * 60 * 1000;

/** One request tries the configured region, the fallback, and the one that the server names. */
const regionsMax = 3;

const transientCodes = [
  "RequestTimeout",
  "SlowDown",
  "InternalError",
  "BadDigest",
  "ClientDisconnect",
  "IncompleteBody",
  "OperationAborted",
];
const staleKeyCodes = [
  "ExpiredToken",
  "InvalidToken",
  "TokenRefreshRequired",
  "InvalidAccessKeyId",
];

/**
 * Matches the error code or message that a server returns if it requires the bucket name to be part
 * of the host name.
 */
const pathStyleRefusal = /virtual.?host|path.?style|SecondLevelDomain|InvalidPathAccess/i;

/**
 * Returns whether the error suggests that the server needs virtual-hosted-style URLs. One example
 * is "NoSuchKey" in response to a list request. A bucket-specific endpoint returns that error when
 * it mistakes the bucket name in the path for an object key.
 */
const wantsHostedBucket = ({ name }: S3Request, { code, message }: RefusedError): boolean =>
  pathStyleRefusal.test(`${code} ${message}`) || (name === undefined && code === "NoSuchKey");

/**
 * Returns whether the error could be caused by a wrong region. Some servers mention the region,
 * while others only report a bad signature.
 */
const mayWantOtherRegion = ({ code, message }: RefusedError): boolean =>
  /region|AuthorizationHeaderMalformed|SignatureDoesNotMatch/i.test(`${code} ${message}`);

type Attempt = Pick<Attempts, "signal"> & {
  /** The number of earlier attempts that timed out. */
  readonly silences: number;
  readonly silenceMs: number;
  readonly isStreamed: boolean;
};

const streamOf = (bytes: Uint8Array): ReadableStream<Uint8Array> =>
  new ReadableStream({
    start(controller) {
      controller.enqueue(bytes);
      controller.close();
    },
  });

class SilenceError extends Error {}

/** The server has asked for the request to be repeated, after `afterMs` at the earliest. */
class RetryError extends Error {
  readonly code: string | null;
  readonly afterMs: number;

  constructor(message: string, code: string | null, afterMs: number) {
    super(message);
    this.code = code;
    this.afterMs = afterMs;
  }
}

/** The server has refused the request, and has named the bucket's region. */
class RegionError extends RefusedError {
  readonly region: string;

  constructor(message: string, code: string | null, region: string) {
    super(message, code);
    this.region = region;
  }
}

/** S3 can report an error with status 200. A file's contents are never examined. */
const isFailure = ({ method, name }: S3Request, { status, body }: S3Response): boolean =>
  status >= 300 ||
  ((method !== "GET" || name === undefined) &&
    /^\s*(<\?xml[^>]*>)?\s*<Error[\s>]/.test(body.toString("utf8", 0, 4096)));

export class BucketRequests {
  readonly bucket: Bucket;
  readonly #credentials: Credentials;
  readonly #limits: S3Limits;
  /** The bucket URL in use. It switches to `hostedUrl` if the server requires that form. */
  #url: string;
  /**
   * The region used to sign requests. If the server rejects it, it changes to the region that the
   * server names, or else to `bucket.otherRegion`.
   */
  #region: string;
  /** How long the last listing took to start. The next one is given at least twice as long. */
  #listingDelayMs = 0;

  constructor(bucket: Bucket, credentials: Credentials, limits: S3Limits) {
    this.bucket = bucket;
    this.#url = bucket.url;
    this.#region = bucket.region;
    this.#credentials = credentials;
    this.#limits = limits;
  }

  /**
   * Sends a request with retries, passes the successful response to `accept`, and returns the
   * result. An error thrown by `accept` counts as a failed attempt.
   */
  async send<T>(
    request: S3Request,
    { signal, onRetry, timeoutMs = 0 }: Attempts,
    accept: (response: S3Response) => T,
  ): Promise<T> {
    const { attemptsMax, silencesMax, backoffMs, backoffMsMax, streamedBytesMin } = this.#limits;
    const waitsMs = this.#planWaits(request, timeoutMs);
    const deadline = performance.now() + Math.min(timeoutMs, timeoutMsMax);
    const rejectedRegions = new Set<string>();
    let silences = 0;
    let hasNewKeys = false;
    for (let attempt = 1; ; attempt++) {
      let keys: Keys | null = null;
      const fullPauseMs = Math.min(backoffMsMax, backoffMs * 2 ** (attempt - 1));
      let pauseMs = fullPauseMs * (1 - Math.random() / 2);
      const url = this.#url;
      const region = this.#region;
      // Retries never use a stream, in case the application has wrapped `fetch` and cannot send one.
      const isStreamed = attempt === 1 && (request.body?.length ?? 0) >= streamedBytesMin;
      try {
        signal?.throwIfAborted();
        keys = await this.#credentials.get(signal);
        const silenceMs = waitsMs[silences]!;
        const response = await this.#exchange(request, keys, {
          signal,
          silences,
          silenceMs,
          isStreamed,
        });
        if (isFailure(request, response)) throw errorIn(response);
        return accept(response);
      } catch (error) {
        signal?.throwIfAborted();
        if (error instanceof RefusedError) {
          if (isStreamed) continue;
          const { hostedUrl } = this.bucket;
          if (hostedUrl !== null && url !== hostedUrl && wantsHostedBucket(request, error)) {
            this.#url = hostedUrl;
            continue;
          }
          const otherRegion = this.#regionAfter(error, rejectedRegions.add(region));
          if (otherRegion !== undefined) {
            this.#region = otherRegion;
            continue;
          }
          const isStale = keys !== null && staleKeyCodes.includes(error.code ?? "");
          if (!isStale || hasNewKeys || !this.#credentials.discard(keys!)) throw error;
          hasNewKeys = true;
          continue;
        }
        if (error instanceof SilenceError) silences += 1;
        const leftMs = error instanceof RetryError ? deadline - performance.now() : 0;
        if ((attempt >= attemptsMax && leftMs <= 0) || silences === silencesMax) throw error;
        // A short timeout still allows the usual pauses.
        if (error instanceof RetryError)
          pauseMs = Math.max(pauseMs, Math.min(error.afterMs, Math.max(leftMs, fullPauseMs)));
        onRetry?.(error);
      }
      // If the signal aborts the sleep, ignore the error. The next attempt will throw the abort
      // reason anyway.
      await sleep(pauseMs, null, { signal }).catch(() => null);
    }
  }

  /** Returns the region to try next, if the error can be caused by a wrong one. */
  #regionAfter(error: RefusedError, rejected: ReadonlySet<string>): string | undefined {
    if (!mayWantOtherRegion(error) || rejected.size >= regionsMax) return undefined;
    const named = error instanceof RegionError ? error.region : undefined;
    return [named, this.bucket.otherRegion].find((one) => one !== undefined && !rejected.has(one));
  }

  /**
   * Returns how long to wait for data at first, and after each timeout. Every attempt gets at least
   * `silenceMs`. The waits double as far as the caller's timeout allows.
   */
  #planWaits({ name }: S3Request, timeoutMs: number): readonly number[] {
    const { silenceMs, silencesMax } = this.#limits;
    const firstMs = Math.max(silenceMs, name === undefined ? 2 * this.#listingDelayMs : 0);
    let leftMs = Math.min(timeoutMs, timeoutMsMax);
    return Array.from({ length: silencesMax }, (_, silences) => {
      const laterAttempts = silencesMax - 1 - silences;
      const availableMs = Math.max(silenceMs, leftMs - laterAttempts * silenceMs);
      const waitMs =
        laterAttempts === 0 ? availableMs : Math.min(availableMs, firstMs * 2 ** silences);
      leftMs -= waitMs;
      return waitMs;
    });
  }

  async #exchange(
    request: S3Request,
    keys: Keys,
    { signal, silences, silenceMs, isStreamed }: Attempt,
  ): Promise<S3Response> {
    const { method, body } = request;
    const url = this.#urlOf(request);
    const headers = await this.#sign(request, url, keys);
    signal?.throwIfAborted();
    const ending = new AbortController();
    const end = (): void => ending.abort(signal?.reason);
    signal?.addEventListener("abort", end);
    let timer: ReturnType<typeof setTimeout> | undefined;
    const allow = (ms: number): void => {
      clearTimeout(timer);
      const message = `no response within ${Math.round(ms / 1000)} s`;
      timer = setTimeout(() => ending.abort(new SilenceError(message)), ms);
    };
    const { uploadBytesPerSecond } = this.#limits;
    try {
      allow(silenceMs + (1000 * 2 ** silences * (body?.length ?? 0)) / uploadBytesPerSecond);
      // Redirects are not followed, because they would need a new signature and would leak the
      // session token to another host. After a temporary one, the request is repeated here.
      const options = { method, headers, redirect: "manual", signal: ending.signal } as const;
      const stream = isStreamed && body ? { body: streamOf(body), duplex: "half" as const } : null;
      if (stream !== null) headers.set("content-length", `${body?.length}`);
      const sentAt = performance.now();
      const response = await fetch(url, { ...options, body: body ?? null, ...stream });
      if (request.name === undefined) this.#listingDelayMs = performance.now() - sentAt;
      const received = new GrowingBuffer(this.#limits.partBytes);
      for await (const chunk of response.body ?? []) {
        allow(silenceMs);
        received.append(chunk);
      }
      return { status: response.status, headers: response.headers, body: received.bytes };
    } catch (error) {
      // Node.js reports only "fetch failed" and puts the real error in `cause`.
      throw ending.signal.reason ?? (error as Error).cause ?? error;
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
    }
  }

  #urlOf({ name, query = {} }: S3Request): string {
    const { prefix } = this.bucket;
    const parts = name === undefined ? [] : `${prefix}${name}`.split("/");
    const search = Object.entries(query).map(([key, value]) => `${key}=${encodeComponent(value)}`);
    const path = `${this.#url}/${parts.map(encodeComponent).join("/")}`;
    return search.length === 0 ? path : `${path}?${search.join("&")}`;
  }

  /**
   * Returns the signed request headers. Uploads include `Content-MD5`, because S3 Object Lock
   * requires a checksum and all servers support this one.
   */
  async #sign({ method, body, headers }: S3Request, url: string, keys: Keys): Promise<Headers> {
    const sha256 = createHash("sha256").update(body ?? emptyBytes);
    const all = {
      ...headers,
      "x-amz-content-sha256": sha256.digest("hex"),
      ...(body && { "content-md5": createHash("md5").update(body).digest("base64") }),
    };
    const region = this.#region;
    const signer = new AwsV4Signer({ ...keys, method, url, headers: all, service: "s3", region });
    return (await signer.sign()).headers;
  }
}

export function errorIn({ status, headers, body }: S3Response): Error {
  const text = body.toString("utf8", 0, 4096);
  const code = elementIn(text, "Code");
  const message = elementIn(text, "Message") ?? `HTTP status ${status}`;
  const isTransient =
    (status >= 500 && status !== 501) ||
    [200, 307, 408, 429].includes(status) ||
    transientCodes.includes(code ?? "");
  if (isTransient) return new RetryError(message, code, retryAfterMsIn(headers));
  const region = headers.get("x-amz-bucket-region") ?? elementIn(text, "Region") ?? "";
  if ((status !== 301 && status !== 400) || !/^[\w-]+$/.test(region))
    return new RefusedError(message, code);
  const hinted = `${message}; the bucket is in the region ${region}`;
  // After a permanent redirect, the host is wrong too, and the user has not named another one.
  return status === 301 ? new RefusedError(hinted, code) : new RegionError(hinted, code, region);
}

/** The header holds either a number of seconds or a date. */
function retryAfterMsIn(headers: Headers): number {
  const text = headers.get("retry-after") ?? "";
  return /^\d+$/.test(text) ? 1000 * Number(text) : Date.parse(text) - Date.now() || 0;
}

const entities: Readonly<Record<string, string>> = {
  amp: "&",
  lt: "<",
  gt: ">",
  quot: '"',
  apos: "'",
};

/** Returns the text of the first XML element with the given name, or null if there is none. */
export function elementIn(xml: string, name: string): string | null {
  const text = new RegExp(`<${name}>([^<]*)</${name}>`).exec(xml)?.[1];
  const decode = (whole: string, entity: string): string =>
    entity.startsWith("#")
      ? String.fromCharCode(Number(`0${entity.slice(1)}`))
      : (entities[entity] ?? whole);
  return text?.replaceAll(/&(#?\w+);/g, decode) ?? null;
}
