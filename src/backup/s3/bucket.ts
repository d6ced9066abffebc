/** Where `s3://BUCKET/PREFIX` is, by the variables of the environment. */
import { RefusedError } from "../storage.ts";
import { findEndpoint, firstSetting, type Variables, withoutOtherProvider } from "./settings.ts";

export type Bucket = {
  /** Without a trailing slash. */
  readonly url: string;
  /** With the bucket in the host name, for a server that refuses `url`. null: there is no choice. */
  readonly hostedUrl: string | null;
  readonly region: string;
  /** The region in the `AWS_` variables of another account, for a server that refuses `region`. */
  readonly otherRegion?: string;
  /** Empty, or with a slash at its end. */
  readonly prefix: string;
};

/** As signatures need it: all but the unreserved characters of RFC 3986. */
export const encodeComponent = (text: string): string =>
  encodeURIComponent(text).replaceAll(
    /[!'()*]/g,
    (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
  );

export function findBucket(location: string, variables: Variables): Bucket {
  const parts = location.slice("s3://".length).split("/").filter(Boolean);
  // A URL would drop them, and a listing would not.
  if (parts.includes(".") || parts.includes(".."))
    throw new RefusedError("a part of the prefix is . or ..");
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

const regionOf = (variables: Variables, endpoint: URL | null): string =>
  firstSetting(variables, "S3_REGION", "AWS_REGION")?.value ??
  regionIn(endpoint) ??
  (variables["AWS_DEFAULT_REGION"] || (endpoint === null ? "us-east-1" : "auto"));

type AddressingStyle = "auto" | "path" | "virtual";

function addressingStyleOf(variables: Variables): AddressingStyle {
  const setting = firstSetting(variables, "S3_ADDRESSING_STYLE", "AWS_ADDRESSING_STYLE");
  const style = setting?.value ?? "auto";
  if (style === "auto" || style === "path" || style === "virtual") return style;
  throw new RefusedError(`${setting?.name} is not auto, path or virtual`);
}

/** A host name that begins with the name of the bucket can also name a server for all buckets. */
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
  if (endpoint?.hostname.endsWith(".r2.cloudflarestorage.com")) return "auto";
  const pattern = /\.([a-z]+(?:-[a-z]+)+-\d+)\.(?:vpce\.)?amazonaws\.com(?:\.cn)?$/;
  return pattern.exec(endpoint?.hostname ?? "")?.[1];
}

/** The bucket is part of the host's name, unless Amazon's certificate would not match that name. */
function amazonUrl(bucket: string, region: string): string {
  if (!/^[a-z\d-]+$/.test(region)) throw new RefusedError(`"${region}" is not a region`);
  const host = `s3.${region}.amazonaws.com${region.startsWith("cn-") ? ".cn" : ""}`;
  return /^[a-z\d][a-z\d-]+[a-z\d]$/.test(bucket)
    ? `https://${bucket}.${host}`
    : `https://${host}/${encodeComponent(bucket)}`;
}
