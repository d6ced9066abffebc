/** Resolves `s3://BUCKET/PREFIX` to a URL and a region, based on environment variables. */
import { RefusedError } from "../storage.ts";
import { findEndpoint, firstSetting, type Variables, withoutOtherProvider } from "./settings.ts";

export type Bucket = {
  /** The bucket's URL, without a trailing slash. */
  readonly url: string;
  /**
   * The virtual-hosted-style URL to fall back to if the server rejects `url`. Null if there is no
   * fallback.
   */
  readonly hostedUrl: string | null;
  readonly region: string;
  /**
   * A fallback region to try if the server rejects `region`. The fallback comes from the `AWS_`
   * environment variables. It is set if those variables were ignored because they seem to belong to
   * another provider, and their region differs from `region`.
   */
  readonly otherRegion?: string;
  /** The prefix of the object keys. It is either empty or ends with a slash. */
  readonly prefix: string;
};

/**
 * Percent-encodes everything except the unreserved characters of RFC 3986, as request signing
 * requires.
 */
export const encodeComponent = (text: string): string =>
  encodeURIComponent(text).replaceAll(
    /[!'()*]/g,
    (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
  );

export function findBucket(location: string, variables: Variables): Bucket {
  const parts = location.slice("s3://".length).split("/").filter(Boolean);
  // Reject "." and ".." segments. URL normalization would remove such segments from object paths,
  // but not from the prefix in a list request. Listings would then miss the objects.
  if (parts.includes(".") || parts.includes(".."))
    throw new RefusedError("the prefix contains a . or .. segment");
  const [name = "", ...path] = parts;
  const prefix = path.map((part) => `${part}/`).join("");
  const endpoint = findEndpoint(variables);
  const own = withoutOtherProvider(variables);
  const region = regionOf(own, endpoint);
  if (endpoint === null) return { url: amazonUrl(name, region), hostedUrl: null, region, prefix };
  const otherRegion = regionOf(variables, endpoint);
  const urls = urlsAt(endpoint, name, addressingStyleOf(own));
  return { ...urls, region, ...(otherRegion === region ? {} : { otherRegion }), prefix };
}

function regionOf(variables: Variables, endpoint: URL | null): string {
  // R2 rejects the regions of AWS, which a hosting platform may have set for its own services.
  const isR2 = endpoint?.hostname.endsWith(".r2.cloudflarestorage.com") === true;
  if (isR2) return variables["S3_REGION"] || "auto";
  return (
    firstSetting(variables, "S3_REGION", "AWS_REGION")?.value ??
    regionIn(endpoint) ??
    (variables["AWS_DEFAULT_REGION"] || (endpoint === null ? "us-east-1" : "auto"))
  );
}

type AddressingStyle = "auto" | "path" | "virtual";

function addressingStyleOf(variables: Variables): AddressingStyle {
  const setting = firstSetting(variables, "S3_ADDRESSING_STYLE", "AWS_ADDRESSING_STYLE");
  const style = setting?.value ?? "auto";
  if (style === "auto" || style === "path" || style === "virtual") return style;
  throw new RefusedError(`${setting?.name} is not auto, path or virtual`);
}

/**
 * Builds the bucket's URLs for a custom endpoint. The "auto" style always tries path-style
 * addressing first, even if the endpoint's host name starts with the bucket name. Such an endpoint
 * may still serve all buckets rather than just this one.
 */
function urlsAt(
  { protocol, host, hostname, pathname }: URL,
  bucket: string,
  style: AddressingStyle,
): Pick<Bucket, "url" | "hostedUrl"> {
  const path = pathname.replace(/\/+$/, "");
  const url = `${protocol}//${host}${path}/${encodeComponent(bucket)}`;
  const isNumeric = /^(\[.*\]|[\d.]+)$/.test(hostname);
  const canBeHosted = !isNumeric && /^[a-z\d]([a-z\d.-]*[a-z\d])?$/.test(bucket);
  const bucketHost = hostname.startsWith(`${bucket}.`) ? host : `${bucket}.${host}`;
  const hostedUrl = canBeHosted ? `${protocol}//${bucketHost}${path}` : null;
  if (style !== "virtual") return { url, hostedUrl: style === "auto" ? hostedUrl : null };
  if (hostedUrl !== null) return { url: hostedUrl, hostedUrl: null };
  throw new RefusedError(
    `S3_ADDRESSING_STYLE is virtual, but "${bucket}.${hostname}" is not a host name`,
  );
}

function regionIn(endpoint: URL | null): string | undefined {
  if (endpoint?.hostname === "s3.amazonaws.com") return "us-east-1";
  const pattern = /\.([a-z]+(?:-[a-z]+)+-\d+)\.(?:vpce\.)?amazonaws\.com(?:\.cn)?$/;
  return pattern.exec(endpoint?.hostname ?? "")?.[1];
}

/**
 * Returns the bucket's URL on AWS. The bucket name is normally part of the host name. However, if
 * Amazon's TLS certificate would not cover the resulting host name, the bucket name goes into the
 * path.
 */
function amazonUrl(bucket: string, region: string): string {
  if (!/^[a-z\d-]+$/.test(region)) throw new RefusedError(`"${region}" is not a region`);
  // Old buckets can have names that are no longer allowed for new ones.
  if (!/^[\w.-]+$/.test(bucket)) throw new RefusedError("the bucket's name is not valid on AWS");
  const host = `s3.${region}.amazonaws.com${region.startsWith("cn-") ? ".cn" : ""}`;
  return /^[a-z\d][a-z\d-]+[a-z\d]$/.test(bucket)
    ? `https://${bucket}.${host}`
    : `https://${host}/${encodeComponent(bucket)}`;
}
